package queuewire

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// tagBrokerVersion is a tag of every DescribeCluster response: the feature level (uint16) and the version (string).
// It is below backupwire.TagBatches, which must be the last field of its response.
const tagBrokerVersion = 10002

// BrokerVersion says what a broker supports. It describes only the response that carries it, so do not cache it:
// the next request may reach another broker, or the same one after an upgrade or a rollback.
type BrokerVersion struct {
	// Number is the broker's release, in the form MAJOR.MINOR.PATCH.
	Number string
	// FeatureLevel is the cluster's level, as far as that broker knows.
	FeatureLevel uint16
}

// Reported is false for Fanfold 0.7 and older, and for Apache Kafka.
func (v BrokerVersion) Reported() bool { return v.Number != "" }

// Set adds the version to a response.
func (v BrokerVersion) Set(response *kmsg.Tags) {
	response.Set(tagBrokerVersion, kbin.AppendCompactString(kbin.AppendUint16(nil, v.FeatureLevel), v.Number))
}

// BrokerVersionOf returns the version in a response, or the zero value. It ignores bytes that a later release appends.
func BrokerVersionOf(response *kmsg.Tags) BrokerVersion {
	r := kbin.Reader{Src: TagValue(response, tagBrokerVersion)}
	v := BrokerVersion{FeatureLevel: r.Uint16(), Number: r.CompactString()}
	if !r.Ok() {
		return BrokerVersion{}
	}
	return v
}

// ErrBrokerTooOld is the error of CheckBrokerVersion.
var ErrBrokerTooOld = errors.New("this broker is older than Fanfold 0.5 and must be upgraded; until then, use a client of its own release; see docs/operation/upgrades.md")

// versionProbe is a call that every Fanfold broker refuses before it checks any permission, so it leaves no entry in
// the audit log. Fanfold 0.4 refuses it because it does not know the field, and later versions because the call is empty.
const versionProbe = `{"peek":null}`

// CheckBrokerVersion returns ErrBrokerTooOld if a broker is Fanfold 0.4 or earlier. Brokers before 0.8 do not report
// their version, so these are recognised by responses that no other broker gives. In doubt the result is nil. Any other
// error means that no broker has responded to DescribeCluster.
//
// With a supported Fanfold broker it takes one request, and with Apache Kafka two.
func CheckBrokerVersion(ctx context.Context, to kmsg.Requestor) error {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	req.UnknownTags.Set(tagCall, kbin.AppendCompactBytes(nil, []byte(versionProbe)))
	resp, err := req.RequestWith(ctx, to)
	if err != nil {
		return err
	}
	if a, _ := (Call{}).answerIn(&resp.UnknownTags); a != nil {
		if a.Failure != nil && a.Failure.Cause == Unsupported {
			return ErrBrokerTooOld
		}
		return nil
	}
	if mayDescribeConfigs(resp) && lacksMetadataVersion(ctx, to) && hasEarlyConfigs(ctx, to, resp.Brokers[0].NodeID) {
		return ErrBrokerTooOld
	}
	return nil
}

// mayDescribeConfigs reports whether there is a broker whose configs the caller may read. A refused request would be
// an entry in the audit log.
func mayDescribeConfigs(cluster *kmsg.DescribeClusterResponse) bool {
	allowed := cluster.ClusterAuthorizedOperations
	return len(cluster.Brokers) > 0 && allowed != math.MinInt32 && allowed&(1<<kmsg.ACLOperationDescribeConfigs) != 0
}

// lacksMetadataVersion reports whether a broker has the feature group.version without metadata.version, as Fanfold does.
// Apache Kafka never does, so it is spared the request for its configs.
func lacksMetadataVersion(ctx context.Context, to kmsg.Requestor) bool {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = "fanfold"
	req.ClientSoftwareVersion = "1"
	resp, err := req.RequestWith(ctx, to)
	if err != nil {
		return false
	}
	supports := func(name string) bool {
		return slices.ContainsFunc(resp.SupportedFeatures, func(f kmsg.ApiVersionsResponseSupportedFeature) bool { return f.Name == name })
	}
	return supports("group.version") && !supports("metadata.version")
}

// hasEarlyConfigs reports whether a broker has the configs of Fanfold 0.1 to 0.3, which ignore calls as Apache Kafka does.
func hasEarlyConfigs(ctx context.Context, to kmsg.Requestor, node int32) bool {
	const ofAllVersions, since04 = "node.draining", "remote.storage.url"
	broker := kmsg.NewDescribeConfigsRequestResource()
	broker.ResourceType = kmsg.ConfigResourceTypeBroker
	broker.ResourceName = strconv.Itoa(int(node))
	broker.ConfigNames = []string{ofAllVersions, since04}
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = append(req.Resources, broker)
	resp, err := req.RequestWith(ctx, to)
	if err != nil || len(resp.Resources) != 1 {
		return false
	}
	configs := resp.Resources[0].Configs
	return len(configs) == 1 && configs[0].Name == ofAllVersions
}
