package broker

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// api is a row of the table of served APIs.
type api struct {
	key       int16
	name      string
	min, max  int16 // the versions that are served
	listedMin int16 // the lowest version that ApiVersions lists
	// start begins a call whose body is in the frame. It runs on the reader's goroutine.
	// From then on it owns the call and the frame, whatever it returns.
	start func(c *conn, k *call, f *wire.Buffer, body []byte) error
	// needs has the rights that a request needs: its row of the table of that name.
	needs []need
}

// apis has all served APIs, by ascending key. Dispatch and ApiVersions both read it, so
// everything that is listed works.
//
// Produce is served from version 3 and listed from 0, because librdkafka turns compression
// off if the lowest listed version is higher. Fetch is served from version 4 and listed
// from 0 too. Otherwise Java's consumers of Kafka 0.10 would read nothing, without an
// error.
var apis []*api

// apiByKey has the same rows by key. It is nil for keys that are not served.
var apiByKey [93]*api

// The table is filled here, because the handler of ApiVersions reads it.
func init() {
	apis = []*api{
		{key: 0, name: "Produce", min: 3, max: 13, listedMin: 0, start: (*conn).startProduce},
		{key: 1, name: "Fetch", min: 4, max: 18, listedMin: 0, start: (*conn).startFetch},
		{key: 2, name: "ListOffsets", min: 0, max: 11, listedMin: 0, start: queued((*conn).listOffsets)},
		{key: 3, name: "Metadata", min: 0, max: 13, listedMin: 0, start: queued((*conn).metadata)},
		{key: 8, name: "OffsetCommit", min: 1, max: 10, listedMin: 1, start: ofGroup(offsetCommitGroup, offsetCommitFailed)},
		{key: 9, name: "OffsetFetch", min: 1, max: 10, listedMin: 1, start: (*conn).startOffsetFetch},
		{key: 10, name: "FindCoordinator", min: 0, max: 6, listedMin: 0, start: queued((*conn).findCoordinator)},
		{key: 11, name: "JoinGroup", min: 0, max: 9, listedMin: 0, start: ofGroup(joinGroupGroup, joinGroupFailed)},
		{key: 12, name: "Heartbeat", min: 0, max: 4, listedMin: 0, start: ofGroup(heartbeatGroup, heartbeatFailed)},
		{key: 13, name: "LeaveGroup", min: 0, max: 5, listedMin: 0, start: ofGroup(leaveGroupGroup, leaveGroupFailed)},
		{key: 14, name: "SyncGroup", min: 0, max: 5, listedMin: 0, start: ofGroup(syncGroupGroup, syncGroupFailed)},
		{key: 15, name: "DescribeGroups", min: 0, max: 6, listedMin: 0, start: ofGroups(splitDescribeGroups, joinDescribeGroups)},
		{key: 16, name: "ListGroups", min: 0, max: 5, listedMin: 0, start: toCoordinators((*conn).listGroups, joinListGroups)},
		{key: 17, name: "SASLHandshake", min: 0, max: 1, listedMin: 0, start: (*conn).startSaslHandshake},
		{key: 18, name: "ApiVersions", min: 0, max: 5, listedMin: 0, start: queued((*conn).apiVersions)},
		{key: 19, name: "CreateTopics", min: 2, max: 7, listedMin: 2, start: queued((*conn).createTopics)},
		{key: 20, name: "DeleteTopics", min: 1, max: 6, listedMin: 1, start: queued((*conn).deleteTopics)},
		{key: 21, name: "DeleteRecords", min: 0, max: 2, listedMin: 0, start: queued((*conn).deleteRecords)},
		{key: 22, name: "InitProducerId", min: 0, max: 5, listedMin: 0, start: queued((*conn).initProducerID)},
		{key: 23, name: "OffsetForLeaderEpoch", min: 2, max: 4, listedMin: 2, start: queued((*conn).offsetForLeaderEpoch)},
		{key: 24, name: "AddPartitionsToTxn", min: 0, max: 5, listedMin: 0, start: queued((*conn).addPartitionsToTxn)},
		{key: 25, name: "AddOffsetsToTxn", min: 0, max: 4, listedMin: 0, start: queued((*conn).addOffsetsToTxn)},
		{key: 26, name: "EndTxn", min: 0, max: 5, listedMin: 0, start: queued((*conn).endTxn)},
		{key: 27, name: "WriteTxnMarkers", min: 1, max: 2, listedMin: 1, start: queued((*conn).writeTxnMarkers)},
		{key: 28, name: "TxnOffsetCommit", min: 0, max: 6, listedMin: 0, start: toCoordinator((*conn).startTxnOffsetCommit)},
		{key: 29, name: "DescribeACLs", min: 1, max: 3, listedMin: 1, start: queued((*conn).describeACLs)},
		{key: 30, name: "CreateACLs", min: 1, max: 3, listedMin: 1, start: queued((*conn).createACLs)},
		{key: 31, name: "DeleteACLs", min: 1, max: 3, listedMin: 1, start: queued((*conn).deleteACLs)},
		{key: 32, name: "DescribeConfigs", min: 1, max: 4, listedMin: 1, start: queued((*conn).describeConfigs)},
		{key: 33, name: "AlterConfigs", min: 0, max: 2, listedMin: 0, start: queued((*conn).alterConfigs)},
		{key: 34, name: "AlterReplicaLogDirs", min: 1, max: 2, listedMin: 1, start: queued((*conn).alterReplicaLogDirs)},
		{key: 35, name: "DescribeLogDirs", min: 1, max: 5, listedMin: 1, start: queued((*conn).describeLogDirs)},
		{key: 36, name: "SASLAuthenticate", min: 0, max: 2, listedMin: 0, start: (*conn).startSaslAuthenticate},
		{key: 37, name: "CreatePartitions", min: 0, max: 3, listedMin: 0, start: queued((*conn).createPartitions)},
		{key: 42, name: "DeleteGroups", min: 0, max: 3, listedMin: 0, start: toCoordinators((*conn).startDeleteGroups, joinDeleteGroups)},
		{key: 43, name: "ElectLeaders", min: 0, max: 2, listedMin: 0, start: queued((*conn).electLeaders)},
		{key: 44, name: "IncrementalAlterConfigs", min: 0, max: 1, listedMin: 0, start: queued((*conn).incrementalAlterConfigs)},
		{key: 45, name: "AlterPartitionReassignments", min: 0, max: 1, listedMin: 0, start: queued((*conn).alterPartitionReassignments)},
		{key: 46, name: "ListPartitionReassignments", min: 0, max: 0, listedMin: 0, start: queued((*conn).listPartitionReassignments)},
		{key: 47, name: "OffsetDelete", min: 0, max: 0, listedMin: 0, start: ofGroup(offsetDeleteGroup, offsetDeleteFailed)},
		{key: 48, name: "DescribeClientQuotas", min: 0, max: 1, listedMin: 0, start: queued((*conn).describeClientQuotas)},
		{key: 49, name: "AlterClientQuotas", min: 0, max: 1, listedMin: 0, start: queued((*conn).alterClientQuotas)},
		{key: 50, name: "DescribeUserSCRAMCredentials", min: 0, max: 0, listedMin: 0, start: queued((*conn).describeUserScramCredentials)},
		{key: 51, name: "AlterUserSCRAMCredentials", min: 0, max: 0, listedMin: 0, start: queued((*conn).alterUserScramCredentials)},
		{key: 55, name: "DescribeQuorum", min: 0, max: 2, listedMin: 0, start: queued((*conn).describeQuorum)},
		{key: 57, name: "UpdateFeatures", min: 0, max: 2, listedMin: 0, start: queued((*conn).updateFeatures)},
		{key: 60, name: "DescribeCluster", min: 0, max: 2, listedMin: 0, start: queuedRun(describeClusterOrCall)},
		{key: 61, name: "DescribeProducers", min: 0, max: 0, listedMin: 0, start: queued((*conn).describeProducers)},
		{key: 64, name: "UnregisterBroker", min: 0, max: 0, listedMin: 0, start: queued((*conn).unregisterBroker)},
		{key: 65, name: "DescribeTransactions", min: 0, max: 0, listedMin: 0, start: queued((*conn).describeTransactions)},
		{key: 66, name: "ListTransactions", min: 0, max: 2, listedMin: 0, start: queued((*conn).listTransactions)},
		{key: 68, name: "ConsumerGroupHeartbeat", min: 0, max: 1, listedMin: 0, start: ofGroup(consumerGroupHeartbeatGroup, consumerGroupHeartbeatFailed)},
		{key: 69, name: "ConsumerGroupDescribe", min: 0, max: 1, listedMin: 0, start: ofGroups(splitConsumerGroupDescribe, joinConsumerGroupDescribe)},
		{key: 71, name: "GetTelemetrySubscriptions", min: 0, max: 0, listedMin: 0, start: queuedWithClient((*conn).getTelemetrySubscriptions)},
		{key: 72, name: "PushTelemetry", min: 0, max: 0, listedMin: 0, start: queuedWithClient((*conn).pushTelemetry)},
		{key: 74, name: "ListConfigResources", min: 0, max: 1, listedMin: 0, start: queued((*conn).listConfigResources)},
		{key: 75, name: "DescribeTopicPartitions", min: 0, max: 0, listedMin: 0, start: queued((*conn).describeTopicPartitions)},
		{key: 76, name: "ShareGroupHeartbeat", min: 1, max: 1, listedMin: 1, start: ofGroup(shareGroupHeartbeatGroup, shareGroupHeartbeatFailed)},
		{key: 77, name: "ShareGroupDescribe", min: 1, max: 1, listedMin: 1, start: ofGroups(splitShareGroupDescribe, joinShareGroupDescribe)},
		{key: 78, name: "ShareFetch", min: 1, max: 2, listedMin: 1, start: (*conn).startShareFetch},
		{key: 79, name: "ShareAcknowledge", min: 1, max: 2, listedMin: 1, start: (*conn).startShareAcknowledge},
		{key: 90, name: "DescribeShareGroupOffsets", min: 0, max: 1, listedMin: 0, start: queued((*conn).describeShareGroupOffsets)},
		{key: 91, name: "AlterShareGroupOffsets", min: 0, max: 0, listedMin: 0, start: queued((*conn).alterShareGroupOffsets)},
		{key: 92, name: "DeleteShareGroupOffsets", min: 0, max: 0, listedMin: 0, start: queued((*conn).deleteShareGroupOffsets)},
	}
	for _, a := range apis {
		if a.needs = needs[a.key]; a.needs == nil {
			panic(fmt.Sprintf("broker: the table in access_table.go does not say which rights %s needs", a.name))
		}
		apiByKey[a.key] = a
	}
}

// findAPI returns the row for a key, or nil if the key is not served.
func findAPI(key int16) *api {
	if key < 0 || int(key) >= len(apiByKey) {
		return nil
	}
	return apiByKey[key]
}

// lists reports whether ApiVersions lists the API. Telemetry is always served, but only
// listed while there are subscriptions. So nothing changes for clients before there are
// any.
func (s *Server) lists(a *api) bool {
	telemetry := a.key == 71 || a.key == 72
	return !telemetry || len(s.node.Image().AllClientMetrics()) > 0
}

func (a *api) serves(version int16) bool { return version >= a.min && version <= a.max }

// queued makes the start function of an API whose handler may block. The handlers of a
// connection run one after another, beside its produces and fetches.
func queued[R kmsg.Request](handle func(*conn, context.Context, R) kmsg.Response) func(*conn, *call, *wire.Buffer, []byte) error {
	return queuedRun(func(ctx context.Context, k *call) answer {
		return message{handle(k.conn, ctx, k.request.(R))}
	})
}

// queuedWithClient is like queued for handlers that need the client id in the request's
// header.
func queuedWithClient[R kmsg.Request](handle func(c *conn, clientID string, req R) kmsg.Response) func(*conn, *call, *wire.Buffer, []byte) error {
	return queuedRun(func(_ context.Context, k *call) answer {
		return message{handle(k.conn, k.header.ClientID, k.request.(R))}
	})
}

func queuedRun(run func(context.Context, *call) answer) func(*conn, *call, *wire.Buffer, []byte) error {
	return func(c *conn, k *call, f *wire.Buffer, body []byte) (err error) {
		k.frame = f
		k.request, err = protocol.Decode(k.header.Key, k.header.Version, body)
		if err != nil {
			k.finish()
			return badInputf("%v", err)
		}
		k.run = run
		if c.srv.cfg.Audit != nil {
			k.run = c.audited(run)
		}
		refused := c.authorize(k, k.request)
		if refused == nil {
			refused = c.limitMutations(k, k.request)
		}
		if refused != nil {
			k.run = func(context.Context, *call) answer { return message{refused} }
		}
		c.push(k)
		c.enqueue(k)
		return nil
	}
}
