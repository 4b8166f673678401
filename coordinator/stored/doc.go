// Package stored has the records of __consumer_offsets, __share_group_state and
// __transaction_state as Apache Kafka 4.4 writes them. So other tools can read these topics
// (Burrow, kminion, kafka-console-consumer with its formatters), and Fanfold can read topics that
// were mirrored from Kafka.
//
// Each key type has Append, which writes its bytes. [ParseKey] parses all keys of
// __consumer_offsets, [ParseShareStateKey] those of __share_group_state, and
// [ParseTransactionKey] those of __transaction_state. Each value type has Append, which writes the
// version that Kafka 4.4 writes, and a function that parses all versions that Kafka 4.4 reads. A
// nil value is a tombstone. It is not parsed, and deletes what its key names.
//
// Parsers take no more memory than a fixed multiple of their input, and copy what they
// keep of it. An [*Error] names record, field and byte. They are stricter than Kafka's:
// bytes behind the last field, tagged fields out of order, and a tagged field whose size
// is not that of its content are errors.
//
// # Primitives
//
// All integers are big-endian. A record's value starts with the version of its
// format; some versions are flexible (KIP-482).
//
//	              not flexible             flexible
//	string        int16 n, n bytes         uvarint n+1, n bytes
//	?string       as string; n = -1: null  as string; 0: null
//	bytes         int32 n, n bytes         uvarint n+1, n bytes
//	[T]           int32 n, n times T       uvarint n+1, n times T
//	uuid          16 bytes
//	tags          nothing                  uvarint n, n times {uvarint tag,
//	                                       uvarint size, size bytes}
//
// uvarint is that of Protocol Buffers, of at most 32 bits. In a flexible version
// each struct ends with its tags; a tagged field that has its default value is
// not written.
//
// # Keys
//
// Keys are not flexible: an int16 that says which, and
//
//	 0  OffsetCommit, before Kafka 0.8.2: as 1, of which values the newest wins
//	 1  OffsetCommit                  group string, topic string, partition int32
//	 2  GroupMetadata                 group string
//	 3  ConsumerGroupMetadata         group string
//	 4  (partition metadata, written until Kafka 4.0; 4.4 has its hash in 3)
//	 5  ConsumerGroupMemberMetadata   group string, member string
//	 6  ConsumerGroupTargetAssignmentMetadata      group string
//	 7  ConsumerGroupTargetAssignmentMember        group string, member string
//	 8  ConsumerGroupCurrentMemberAssignment       group string, member string
//	10  ShareGroupMemberMetadata                   group string, member string
//	11  ShareGroupMetadata                         group string
//	14  ShareGroupCurrentMemberAssignment          group string, member string
//	15  ShareGroupStatePartitionMetadata           group string
//	16  ConsumerGroupRegularExpression             group string, regex string
//
// The rest (streams groups) and 4 are an [*UnknownTypeError]. In __share_group_state:
//
//	0  ShareSnapshot                 group string, topicId uuid, partition int32
//	1  ShareUpdate                   group string, topicId uuid, partition int32
//
// In __transaction_state:
//
//	0  Transaction                   transactionalId string
//
// # Values
//
// The version that is written comes first. A field with a version is only in that one.
//
// OffsetCommit (4; 1 where the commit has an expiry of its own; 0 to 4 are
// read; 4 is flexible):
//
//	version          int16
//	offset           int64
//	leaderEpoch      int32    3 and later; -1: not known
//	metadata         string
//	commitTimestamp  int64    ms
//	expireTimestamp  int64    1 only; ms; -1: none
//	topicId          uuid     4 and later, tag 0; zero: not known
//
// GroupMetadata (3; 0 to 4 are read; 4 is flexible), of a classic group:
//
//	version                int16
//	protocolType           string
//	generation             int32
//	protocol               ?string
//	leader                 ?string
//	currentStateTimestamp  int64    2 and later; ms; -1: not known
//	members                [{
//	  memberId             string
//	  groupInstanceId      ?string  3 and later
//	  clientId             string
//	  clientHost           string
//	  rebalanceTimeout     int32    1 and later; ms; -1: not known
//	  sessionTimeout       int32    ms
//	  subscription         bytes    of the protocol that was chosen
//	  assignment           bytes
//	}]
//
// The values below have one version, 0, which is flexible. First those of groups of
// KIP-848.
//
// ConsumerGroupMetadata:
//
//	epoch         int32
//	metadataHash  int64    tag 0; default 0
//
// ConsumerGroupMemberMetadata:
//
//	instanceId             ?string
//	rackId                 ?string
//	clientId               string
//	clientHost             string
//	subscribedTopicNames   [string]
//	subscribedTopicRegex   ?string
//	rebalanceTimeoutMs     int32
//	serverAssignor         ?string
//	classicMemberMetadata  {          tag 0; a byte 1 comes before it
//	  sessionTimeoutMs     int32
//	  supportedProtocols   [{name string, metadata bytes}]
//	}
//
// ConsumerGroupTargetAssignmentMetadata:
//
//	assignmentEpoch      int32
//	assignmentTimestamp  int64    tag 0; ms; default 0
//
// ConsumerGroupTargetAssignmentMember:
//
//	topicPartitions  [{topicId uuid, partitions [int32]}]
//
// ConsumerGroupCurrentMemberAssignment, where topicPartitions is {topicId uuid,
// partitions [int32], assignmentEpochs ?[int32] (tag 0, default null)}:
//
//	memberEpoch                 int32
//	previousMemberEpoch         int32
//	state                       int8
//	assignedPartitions          [topicPartitions]
//	partitionsPendingRevocation [topicPartitions]
//
// ConsumerGroupRegularExpression:
//
//	topics     [string]
//	version    int64    of the metadata that it was resolved with
//	timestamp  int64    ms
//
// Then those of share groups (KIP-932). ShareGroupMetadata:
//
//	epoch         int32
//	metadataHash  int64
//
// ShareGroupMemberMetadata:
//
//	rackId                ?string
//	clientId              string
//	clientHost            string
//	subscribedTopicNames  [string]
//
// ShareGroupCurrentMemberAssignment:
//
//	memberEpoch          int32
//	previousMemberEpoch  int32
//	state                int8
//	assignedPartitions   [topicPartitions]
//
// ShareGroupStatePartitionMetadata:
//
//	initializing  [{topicId uuid, topicName string, partitions [int32]}]
//	initialized   [{topicId uuid, topicName string, partitions [int32]}]
//	deleting      [{topicId uuid, topicName string}]
//
// ShareSnapshot, and ShareUpdate, which lacks the fields marked with *. Tags from 10000
// on are Fanfold's own, and other programs pass over them:
//
//	snapshotEpoch          int32
//	stateEpoch             int32    *
//	leaderEpoch            int32
//	startOffset            int64    in an update -1: as before
//	createTimestamp        int64    * ms
//	writeTimestamp         int64    * ms
//	stateBatches           [{
//	  firstOffset          int64
//	  lastOffset           int64
//	  deliveryState        int8     0 available, 2 acknowledged, 3 archiving, 4 archived
//	  deliveryCount        int16
//	  notBefore            int64    tag 10000; ms; 0: at once
//	  letter               int64    tag 10001; number of the first record's dead letter
//	  cause                int8     tag 10002; why the records were given up
//	  reason               string   tag 10003
//	  owner                string   tag 10004; the member that has these available records until notBefore
//	}]
//	deliveryCompleteCount  int32    tag 0; -1: not known
//	letterProducer         int64    tag 10000; producer id of the dead letters
//	nextLetter             int64    tag 10001
//	letterPlace            {        tag 10002; where dead letters are written
//	  topicId              uuid
//	  partition            int32
//	  from                 int64    no dead letter lies below this offset
//	}
//
// Transaction (1; 0 and 1 are read; 1 is flexible and has the tagged fields):
//
//	producerId                int64
//	producerEpoch             int16
//	transactionTimeout        int32    ms
//	transactionStatus         int8     0 Empty, 1 Ongoing, 2 PrepareCommit, 3 PrepareAbort,
//	                                   4 CompleteCommit, 5 CompleteAbort
//	transactionPartitions     ?[{topic string, partitionIds [int32]}]
//	lastUpdateTimestamp       int64    ms
//	startTimestamp            int64    ms; -1: nothing has begun
//	previousProducerId        int64    tag 0; default -1
//	nextProducerId            int64    tag 1; default -1
//	clientTransactionVersion  int16    tag 2; default 0
//	nextProducerEpoch         int16    tag 3; default -1
package stored
