package queuewire

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// versionedBroker responds to the requests of CheckBrokerVersion, and counts them.
type versionedBroker struct {
	refuse            func(request *kmsg.Tags) *Failure // nil: it ignores calls
	features, configs []string
	denies            bool
	requests          int
}

func (b *versionedBroker) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	b.requests++
	switch req := req.(type) {
	case *kmsg.DescribeClusterRequest:
		resp := &kmsg.DescribeClusterResponse{Brokers: []kmsg.DescribeClusterResponseBroker{{NodeID: 1}}}
		if !b.denies {
			resp.ClusterAuthorizedOperations = 1 << kmsg.ACLOperationDescribeConfigs
		}
		if b.refuse != nil {
			(&Answer{Failure: b.refuse(&req.UnknownTags)}).Set(&resp.UnknownTags)
		}
		return resp, nil
	case *kmsg.ApiVersionsRequest:
		resp := &kmsg.ApiVersionsResponse{}
		for _, name := range b.features {
			resp.SupportedFeatures = append(resp.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{Name: name})
		}
		return resp, nil
	case *kmsg.DescribeConfigsRequest:
		var broker kmsg.DescribeConfigsResponseResource
		for _, name := range req.Resources[0].ConfigNames {
			if slices.Contains(b.configs, name) {
				broker.Configs = append(broker.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name})
			}
		}
		return &kmsg.DescribeConfigsResponse{Resources: []kmsg.DescribeConfigsResponseResource{broker}}, nil
	}
	return nil, errors.ErrUnsupported
}

func TestCheckBrokerVersion(t *testing.T) {
	today := func(request *kmsg.Tags) *Failure {
		_, failure := CallOf(request)
		if failure == nil {
			t.Error("the probe is a valid call")
		}
		return failure
	}
	of04 := func(*kmsg.Tags) *Failure {
		return Fail(kerr.InvalidRequest, "", `the call about queues cannot be read: json: unknown field "peek"`)
	}
	groups := []string{"group.version"}
	early := []string{"node.draining"}
	for _, c := range []struct {
		name     string
		broker   versionedBroker
		want     error
		requests int
	}{
		{"this version", versionedBroker{refuse: today}, nil, 1},
		{"this version, without permissions", versionedBroker{refuse: today, denies: true}, nil, 1},
		{"this version, behind a proxy that drops tagged fields", versionedBroker{features: groups, configs: []string{"node.draining", "remote.storage.url"}}, nil, 3},
		{"Apache Kafka 4", versionedBroker{features: []string{"group.version", "metadata.version"}}, nil, 2},
		{"Apache Kafka with ZooKeeper", versionedBroker{}, nil, 2},
		{"Apache Kafka, without permissions", versionedBroker{denies: true}, nil, 1},
		{"another broker with Fanfold's features", versionedBroker{features: groups}, nil, 3},
		{"0.4", versionedBroker{refuse: of04, denies: true}, ErrBrokerTooOld, 1},
		{"0.3", versionedBroker{features: groups, configs: early}, ErrBrokerTooOld, 3},
		{"0.3, without permissions", versionedBroker{features: groups, configs: early, denies: true}, nil, 1},
	} {
		if err := CheckBrokerVersion(t.Context(), &c.broker); !errors.Is(err, c.want) || c.broker.requests != c.requests {
			t.Errorf("%s: got %v after %d requests, want %v after %d", c.name, err, c.broker.requests, c.want, c.requests)
		}
	}
}
