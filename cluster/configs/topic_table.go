package configs

import (
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// The headings of the documentation, in its order.
const (
	groupCleaning     = "Retention and cleaning"
	groupSegments     = "Segments"
	groupDurability   = "Durability and replication"
	groupBatches      = "Record batches"
	groupCompression  = "Compression"
	groupTiering      = "Tiered storage"
	groupNode         = "Node and addresses"
	groupTopics       = "Topics"
	groupSecurity     = "Security"
	groupClients      = "Clients and limits"
	groupUpkeep       = "Upkeep"
	groupGroups       = "Consumer groups"
	groupShare        = "Share groups"
	groupTransactions = "Transactions"
	groupConsole      = "Console"
	groupGateways     = "SQS, SNS and AMQP"
)

var groupOrder = []string{
	groupNode, groupSecurity, groupClients, groupTopics, groupGroups, groupShare, groupTransactions, groupGateways, groupConsole, groupCleaning, groupSegments, groupDurability,
	groupBatches, groupCompression, groupUpkeep, groupTiering,
}

const (
	maxLong = "9223372036854775807"
	day     = 24 * 60 * 60 * 1000 // milliseconds
)

func num(n int64) string { return strconv.FormatInt(n, 10) }

// topicDefinitions are Kafka's topic configs with Kafka's defaults but for
// flush.messages.
var topicDefinitions = []Definition{
	{Name: "cleanup.policy", Type: List, Default: "delete", Valid: cleanupPolicy, Group: groupCleaning,
		Synonyms: []string{"log.cleanup.policy"},
		Doc:      "What happens to old records. With delete, whole segments are removed when they are past retention.ms or retention.bytes. With compact, only the newest record of each key is kept. Both can be given."},
	{Name: "retention.ms", Type: Long, Unit: Milliseconds, Default: num(7 * day), Group: groupCleaning,
		Valid:    atLeastOrNone(0, "no limit"),
		Synonyms: []string{"log.retention.ms", "log.retention.minutes", "log.retention.hours"},
		Doc:      "How long records are kept. A segment is removed when its newest record is older than this."},
	{Name: "retention.bytes", Type: Long, Unit: Bytes, Default: "-1", Group: groupCleaning,
		Valid:    atLeastOrNone(0, "no limit"),
		Synonyms: []string{"log.retention.bytes"},
		Doc:      "How large a partition may grow. Above that its oldest segments are removed. It counts for each partition, not for the whole topic."},
	{Name: "delete.retention.ms", Type: Long, Unit: Milliseconds, Default: num(day), Valid: atLeast(0), Group: groupCleaning,
		Synonyms: []string{"log.cleaner.delete.retention.ms"},
		Doc:      "Only for compacted topics: how long the tombstones of deleted keys are kept after they were compacted. A reader that takes less time for the whole topic sees every deletion."},
	{Name: "min.compaction.lag.ms", Type: Long, Unit: Milliseconds, Default: "0", Valid: atLeast(0), Group: groupCleaning,
		Synonyms: []string{"log.cleaner.min.compaction.lag.ms"},
		Doc:      "Only for compacted topics: a record is never compacted before it is this old. So readers that are less far behind see every record."},
	{Name: "max.compaction.lag.ms", Type: Long, Unit: Milliseconds, Default: maxLong, Valid: atLeast(1), Group: groupCleaning,
		Synonyms: []string{"log.cleaner.max.compaction.lag.ms"},
		Doc:      "Only for compacted topics: a record is compacted at the latest when it is this old. Its segment is then sealed and compacted, regardless of min.cleanable.dirty.ratio."},
	{Name: "min.cleanable.dirty.ratio", Type: Double, Default: "0.5", Valid: between(0, 1), Group: groupCleaning,
		Synonyms: []string{"log.cleaner.min.cleanable.ratio"},
		Doc:      "Only for compacted topics: compaction begins when more than this share of a log has not been compacted yet. A lower value saves disk space and costs more reading and writing."},
	{Name: "file.delete.delay.ms", Type: Long, Unit: Milliseconds, Default: "60000", Valid: atLeast(0), Group: groupCleaning,
		Synonyms: []string{"log.segment.delete.delay.ms"},
		Doc:      "How long the file of a removed segment stays on disk, so that fetches that are reading it can end."},

	{Name: "segment.bytes", Type: Int, Unit: Bytes, Default: "1073741824", Valid: atLeast(1 << 20), Group: groupSegments,
		Synonyms: []string{"log.segment.bytes"},
		Doc:      "How large a segment file may grow before the next one begins. Retention removes whole segments, so with smaller ones it works more exactly."},
	{Name: "segment.ms", Type: Long, Unit: Milliseconds, Default: num(7 * day), Valid: atLeast(1), Group: groupSegments,
		Synonyms: []string{"log.roll.ms", "log.roll.hours"},
		Doc:      "A new segment begins after this time even if the last one is not full, so that retention can remove the old one."},
	{Name: "segment.jitter.ms", Type: Long, Unit: Milliseconds, Default: "0", Valid: atLeast(0), Group: groupSegments,
		Synonyms: []string{"log.roll.jitter.ms", "log.roll.jitter.hours"},
		Doc:      "The most that is taken off segment.ms, at random, so that not all partitions begin new segments at the same time. A value above segment.ms counts as segment.ms."},
	{Name: "segment.index.bytes", Type: Int, Unit: Bytes, Default: "10485760", Valid: atLeast(4), Group: groupSegments,
		Synonyms: []string{"log.index.size.max.bytes"},
		Doc:      "In Kafka, how large the index of a segment may be. Fanfold accepts it, because Kafka Streams sets it, and ignores it: an index takes no space before it has entries."},
	{Name: "index.interval.bytes", Type: Int, Unit: Bytes, Default: "4096", Valid: atLeast(0), Group: groupSegments,
		Synonyms: []string{"log.index.interval.bytes"},
		Doc:      "The index gets an entry after so many bytes of the log. With a smaller value look-ups read less, and the index is larger."},
	{Name: "preallocate", Type: Boolean, Default: "false", Group: groupSegments,
		Valid:    only("false", "segments grow as they are written"),
		Synonyms: []string{"log.preallocate"},
		Doc:      "Whether a segment takes all its space on disk when it begins."},

	{Name: "flush.messages", Type: Long, Unit: Records, Default: "1", Valid: atLeast(1), Group: groupDurability,
		Synonyms: []string{"log.flush.interval.messages"},
		Doc:      "The log is synced to disk after so many records. With 1, the default, every acknowledged record is on disk. With more, acknowledgements do not wait for the disk: this is faster, and a power loss may take the newest records. Kafka's default is never."},
	{Name: "flush.ms", Type: Long, Unit: Milliseconds, Default: maxLong, Valid: atLeast(0), Group: groupDurability,
		Synonyms: []string{"log.flush.interval.ms", "log.flush.scheduler.interval.ms"},
		Doc:      "If flush.messages is above 1: the longest time until written records are synced to disk."},
	{Name: "min.insync.replicas", Type: Int, Default: "1", Valid: atLeast(1), Group: groupDurability,
		Synonyms: []string{"min.insync.replicas"},
		Doc:      "How many replicas must be in sync for a write with acks=all. With fewer it is refused. If a partition has fewer replicas than this, all of them are enough. In any case a write waits for a majority of the replicas."},
	{Name: "unclean.leader.election.enable", Type: Boolean, Default: "false", Group: groupDurability,
		Valid:    only("false", "a replica that lacks acknowledged records never leads by itself; for a majority that is lost for good there is fanfold cluster recover"),
		Synonyms: []string{"unclean.leader.election.enable"},
		Doc:      "Whether a replica that is not in sync may lead, even if acknowledged records are lost by that."},
	{Name: "leader.replication.throttled.replicas", Type: List, Default: "", Valid: throttledReplicas, Group: groupDurability,
		Doc: "In Kafka, the replicas that are throttled while they send. Fanfold accepts it, because Kafka's tools set it, and ignores it: leader.replication.throttled.rate holds for every replica that is catching up."},
	{Name: "follower.replication.throttled.replicas", Type: List, Default: "", Valid: throttledReplicas, Group: groupDurability,
		Doc: "In Kafka, the replicas that are throttled while they receive. Fanfold accepts it, because Kafka's tools set it, and ignores it: follower.replication.throttled.rate holds for every replica that is catching up."},

	{Name: "max.message.bytes", Type: Int, Unit: Bytes, Default: "1048588", Valid: atLeast(0), Group: groupBatches,
		Synonyms: []string{"message.max.bytes"},
		Doc:      "How large a record batch may be, as it is stored. A value above 1072693248 (1023 MiB) counts as 1072693248."},
	{Name: "message.timestamp.type", Type: String, Default: "CreateTime", Valid: oneOf("CreateTime", "LogAppendTime"), Group: groupBatches,
		Synonyms: []string{"log.message.timestamp.type"},
		Doc:      "Whether a record keeps its producer's timestamp (CreateTime) or gets the broker's (LogAppendTime)."},
	{Name: "message.timestamp.before.max.ms", Type: Long, Unit: Milliseconds, Default: maxLong, Valid: atLeast(0), Group: groupBatches,
		Synonyms: []string{"log.message.timestamp.before.max.ms"},
		Doc:      "How far a producer's timestamp may be behind the broker's clock. Records with older ones are refused. It does not apply to LogAppendTime."},
	{Name: "message.timestamp.after.max.ms", Type: Long, Unit: Milliseconds, Default: "3600000", Valid: atLeast(0), Group: groupBatches,
		Synonyms: []string{"log.message.timestamp.after.max.ms"},
		Doc:      "How far a producer's timestamp may be ahead of the broker's clock. Records with later ones are refused. It does not apply to LogAppendTime."},

	{Name: "compression.type", Type: String, Default: "producer", Group: groupCompression,
		Valid:    oneOf("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
		Synonyms: []string{"compression.type"},
		Doc:      "How batches are stored: as the producer sent them (producer), or with the given codec. The broker compresses a batch again if it came with another codec, which takes CPU time."},
	{Name: "compression.gzip.level", Type: Int, Default: "-1", Valid: gzipLevel, Group: groupCompression,
		Synonyms: []string{"compression.gzip.level"},
		Doc:      "If compression.type is gzip: the broker's level. A higher one makes batches smaller and takes more CPU time."},
	{Name: "compression.lz4.level", Type: Int, Default: "9", Valid: between(1, 17), Group: groupCompression,
		Synonyms: []string{"compression.lz4.level"},
		Doc:      "If compression.type is lz4: the broker's level. 9, the default, is the fast mode. All other levels use the high-compression mode, and those above 9 are all the same."},
	{Name: "compression.zstd.level", Type: Int, Default: "3", Valid: between(-131072, 22), Group: groupCompression,
		Synonyms: []string{"compression.zstd.level"},
		Doc:      "If compression.type is zstd: the broker's level. A higher one makes batches smaller and takes more CPU time. The encoder has four levels, and the nearest is used."},

	{Name: setting.TakesDeadLetters, Type: Boolean, Default: "false", Group: groupShare,
		Doc: "Whether share groups may write their dead letters to this topic."},
	{Name: setting.ResultsOf, Type: String, Default: "", Group: groupShare, Own: true,
		Doc: "The queue, as TOPIC/GROUP, whose results this topic stores. The broker sets this config, and then manages the topic's retention."},
	{Name: setting.DeleteFinished, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Whether records are deleted when every group has finished with them: each share group that reads the topic, and each consumer group with committed offsets there. Retention removes old records in any case."},

	{Name: "remote.storage.enable", Type: Boolean, Default: "false", Group: groupTiering,
		Doc: "Whether sealed segments are copied to the brokers' remote.storage.url. retention.ms and retention.bytes then count the whole log. It cannot be combined with compaction."},
	{Name: "local.retention.ms", Type: Long, Unit: Milliseconds, Default: "-2", Valid: atLeast(-2), Group: groupTiering,
		Synonyms: []string{"log.local.retention.ms"},
		Doc:      "How long the records of a tiered topic stay on the brokers' disks. Those that are not copied yet stay longer, and so do unfinished jobs. -2 means retention.ms, and -1 no limit."},
	{Name: "local.retention.bytes", Type: Long, Unit: Bytes, Default: "-2", Valid: atLeast(-2), Group: groupTiering,
		Synonyms: []string{"log.local.retention.bytes"},
		Doc:      "How much of a tiered partition stays on the brokers' disks. Only whole segments go. -2 means retention.bytes, and -1 no limit."},
	{Name: "remote.log.copy.disable", Type: Boolean, Default: "false", Group: groupTiering,
		Doc: "Stops the copying of a tiered topic. Records in the object store can still be read. Local retention must be -2, or the same as the whole log's."},
	{Name: "remote.log.delete.on.disable", Type: Boolean, Default: "false", Group: groupTiering,
		Doc: "Must be true to turn remote.storage.enable off, which deletes the records that are only in the object store."},
}

func init() {
	for i := range topicDefinitions {
		topicDefinitions[i].Kind = Topic
		topicDefinitions[i].Mode = ClusterWide
	}
}
