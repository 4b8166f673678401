package configs

import "slices"

// brokerDefinitions are the configs of a node: Kafka's where Kafka has one.
var brokerDefinitions = slices.Concat(nodeDefinitions, securityDefinitions, accessDefinitions, consoleDefinitions, gatewayDefinitions, replicationDefinitions, coordinatorDefinitions, shareDefinitions, transactionDefinitions, cleanerDefinitions, topicDefaults())

var nodeDefinitions = []Definition{
	{Name: "node.id", Type: Int, Default: "1", Valid: atLeast(0), Group: groupNode,
		Synonyms: []string{"node.id", "broker.id"},
		Doc:      "The node's number. No other node of the cluster may have it, and it cannot change once the data directory exists."},
	{Name: "broker.id", Type: Int, NoDefault: true, Valid: atLeast(0), Group: groupNode,
		Synonyms: []string{"node.id", "broker.id"},
		Doc:      "An older name of node.id."},
	{Name: "broker.rack", Type: String, NoDefault: true, Group: groupNode,
		Doc: "The node's location: a rack, a room or a zone. The replicas of a partition are spread over racks, so that losing one does not lose them all. Clients can read from their own rack."},
	{Name: "node.draining", Type: Boolean, Default: "false", Mode: PerBroker, Group: groupNode, Own: true,
		Doc: "Whether the node is being emptied. It gets no new replicas then, unless there are too few other nodes. This only works if it is set at run time. Decommissioning a node sets it."},
	{Name: "node.demoted", Type: Boolean, Default: "false", Mode: PerBroker, Group: groupNode, Own: true,
		Doc: "Whether the node leads only the partitions that no other node can lead. This only works if it is set at run time, as `fanfold cluster demote` does."},
	{Name: "listeners", Type: List, Default: "PLAINTEXT://127.0.0.1:9092", Valid: addresses, Group: groupNode,
		Doc: "Where Kafka clients connect. A name before an address specifies how it is secured: PLAINTEXT (not at all), SSL, SASL_PLAINTEXT or SASL_SSL, or a name that listener.security.protocol.map has. By default only this machine can connect. See [security.md](../operation/security.md)."},
	{Name: "advertised.listeners", Type: List, NoDefault: true, Valid: addresses, Group: groupNode,
		Doc: "The address that clients are told to connect to. Set it if they cannot reach that of their listener, for example behind a proxy or in a container. A single address without a name serves all listeners. Otherwise each listener needs one: NAME://host:port."},
	{Name: "peer.listener", Type: String, Default: "off", Valid: hostPortOrOff, Group: groupNode, Own: true,
		Doc: "Where the other nodes of the cluster connect. A node without it is a cluster of its own."},
	{Name: "advertised.peer.listener", Type: String, NoDefault: true, Valid: hostPortOrNothing, Group: groupNode, Own: true,
		Doc: "The address that other nodes are told to connect to. Set it if they cannot reach the address of peer.listener."},
	{Name: "peer.tls.directory", Type: String, NoDefault: true, Group: groupNode, Own: true,
		Doc: "A directory with tls.crt, tls.key and ca.crt. With it, connections between nodes are encrypted, and only nodes with a certificate of that authority take part. The files are read again when they change."},
	{Name: "peer.tls.required", Type: Boolean, Default: "true", Group: groupNode, Own: true,
		Doc: "Whether nodes without TLS are refused if peer.tls.directory is set. Turn it off while the nodes of a running cluster get their certificates."},
	{Name: "cluster.seeds", Type: List, NoDefault: true, Valid: seedAddresses, Group: groupNode, Own: true,
		Doc: "The peer addresses of some nodes, the same list on all of them. New nodes find each other there, or their cluster. A node that belongs to a cluster no longer needs it."},
	{Name: "start.hold", Type: Boolean, Default: "false", Group: groupNode, Own: true,
		Doc: "Whether each start of this node puts the whole cluster on hold, which suspends pushes, schedules, expiry and retention until fanfold cluster resume. Removing the setting does not end a hold."},
	{Name: "upgrade.hold", Type: Boolean, Default: "false", Group: groupNode, Own: true,
		Doc: "Whether an upgrade waits for fanfold cluster finalize before it raises the feature level. Until then the nodes can be rolled back to the previous release. The setting on any one node is enough, and removing it does not end a hold."},
	{Name: "upgrade.gone.nodes", Type: List, NoDefault: true, Valid: nodeIDs, Group: groupNode, Own: true,
		Doc: "The ids of nodes that are gone for good or have lost their disks. A cluster whose data is older than Fanfold 0.5 is then upgraded without waiting for them."},
	{Name: "http.listen", Type: String, Default: "127.0.0.1:9094", Valid: hostPortOrOff, Group: groupNode, Own: true,
		Doc: "The HTTP port: the console, the API for queues, /metrics, /healthz and /readyz."},
	{Name: "metrics.detail.limit", Type: Int, Default: "2000", Valid: between(0, 1_000_000), Group: groupNode, Own: true,
		Doc: "How many partitions, share partitions or advised groups may have series of their own at /metrics. Committed offsets may have five times as many. Above the limit, their metrics are shown as sums only, or left out. 0: always sums."},
	{Name: "log.dirs", Type: String, Default: "fanfold-data", Valid: oneDirectory, Group: groupNode,
		Synonyms: []string{"log.dirs", "log.dir"},
		Doc:      "The data directory."},
	{Name: "log.dir", Type: String, NoDefault: true, Valid: oneDirectory, Group: groupNode,
		Synonyms: []string{"log.dirs", "log.dir"},
		Doc:      "An older name of log.dirs."},
	{Name: "memory.limit.bytes", Type: Long, Unit: Bytes, Default: "50331648", Group: groupNode, Own: true,
		Valid: atLeastOrNone(33554432, "no limit of its own"),
		Doc:   "The heap size above which the garbage collector works harder, to save memory at the cost of CPU time. Added to it are 56 KiB for each partition (64 KiB in a cluster), 16 KiB for each connection (64 KiB with TLS), what compaction needs to tell keys apart, and what queues remember. A busy node may use up to 32 KiB more for each partition, so that it collects garbage less often. If GOMEMLIMIT is set in the environment, it counts instead."},

	{Name: "socket.request.max.bytes", Type: Int, Unit: Bytes, Default: "104857600", Valid: atLeast(1024), Group: groupClients,
		Doc: "How large a request may be. A larger one closes the connection."},
	{Name: "socket.send.buffer.bytes", Type: Int, Unit: Bytes, Default: "102400", Group: groupClients,
		Valid: atLeastOrNone(4096, "the operating system's choice"),
		Doc:   "How many bytes of responses a connection hands to the operating system before the client has taken them. Raise it for fast clients that are far away. A small value stays in the processor's cache. If it is not set, connections with TLS get the operating system's choice, so that the broker can encrypt while the client works."},
	{Name: "queued.max.request.bytes", Type: Long, Unit: Bytes, Default: "12582912", Valid: atLeast(1 << 20), Group: groupClients,
		Doc: "How many bytes of requests are in memory at once, over all connections. When the limit is reached, reading pauses. A larger request is read when no other one is in memory. Decoding requests with many elements takes up to half as much again. Kafka's default is no limit."},
	{Name: "max.connections", Type: Int, Default: "10000", Valid: atLeast(1), Group: groupClients,
		Doc: "How many connections clients may have open together. Further ones are closed at once. Kafka's default is no limit."},
	{Name: "max.connections.per.ip", Type: Int, Default: "4000", Valid: atLeast(1), Group: groupClients,
		Doc: "How many connections one address may have open. Kafka's default is no limit."},
	{Name: "connections.max.idle.ms", Type: Long, Unit: Milliseconds, Default: "600000", Group: groupClients,
		Valid: atLeastOrNone(1, "never"),
		Doc:   "A connection is closed after this time without a request."},
	{Name: "fetch.max.bytes", Type: Int, Unit: Bytes, Default: "57671680", Valid: atLeast(1024), Group: groupClients,
		Doc: "The maximum number of bytes of records in a fetch response, even if the client asks for more. The first batch is always sent whole."},
	{Name: "max.incremental.fetch.session.cache.slots", Type: Int, Default: "1000", Valid: atLeast(0), Group: groupClients,
		Doc: "How many fetch sessions are kept (KIP-227). With a session a client only names the partitions that change. Without one it names all its partitions in each fetch."},
	{Name: "telemetry.max.bytes", Type: Int, Unit: Bytes, Default: "1048576", Valid: between(1, 16<<20), Group: groupClients,
		Doc: "How large the metrics may be that a client pushes at a time (KIP-714), compressed and decompressed."},
	{Name: "producer.id.expiration.ms", Type: Int, Unit: Milliseconds, Default: num(day), Valid: atLeast(1), Group: groupClients,
		Doc: "How long the broker remembers an idempotent producer after its last batch. After that it no longer recognizes the producer's duplicates, and takes its next batch at the second try."},

	{Name: "num.partitions", Type: Int, Default: "1", Valid: atLeast(1), Group: groupTopics,
		Doc: "How many partitions a topic gets if its creator does not specify a number."},
	{Name: "default.replication.factor", Type: Int, Default: "1", Valid: between(1, 32767), Group: groupTopics,
		Doc: "How many replicas a topic's partitions get if its creator does not specify a number. If it is not set, that is 3 on three or more nodes, and 1 on fewer. With 1, each record is on the disk of one node only."},
	{Name: "auto.create.topics.enable", Type: Boolean, Default: "true", Group: groupTopics,
		Doc: "Whether a missing topic is created when a client asks for its metadata and allows that."},
	{Name: "delete.topic.enable", Type: Boolean, Default: "true", Group: groupTopics,
		Doc: "Whether topics can be deleted."},
	{Name: "max.topics", Type: Long, Default: "50000", Valid: atLeast(1), Group: groupTopics, Own: true,
		Doc: "How many topics the cluster may have. A queue has two. Creating more is refused."},
	{Name: "max.partitions", Type: Long, Default: "100000", Valid: atLeast(1), Group: groupTopics, Own: true,
		Doc: "How many partitions all topics of the cluster may have together. Creating more is refused."},

	{Name: "log.retention.check.interval.ms", Type: Long, Unit: Milliseconds, Default: "300000", Valid: atLeast(1), Group: groupUpkeep,
		Doc: "How often the broker looks for segments that are past their retention, and removes them."},
	{Name: "log.scrub.days", Type: Int, Unit: Days, Default: "14", Valid: between(0, 3650), Group: groupUpkeep, Own: true,
		Doc: "The scrubber reads every log once in so many days and checks its checksums. More days cost less reading, but damage is found later. 0 turns it off."},
	{Name: "log.zero.fill.enable", Type: Boolean, Default: "true", Group: groupUpkeep, Own: true,
		Doc: "Has no effect. The write-ahead log has replaced the zeros that partitions wrote ahead: see log.wal.bytes."},
	{Name: "log.wal.bytes", Type: Long, Unit: Bytes, Default: "16777216", Valid: atLeast(0), Group: groupUpkeep, Own: true,
		Doc: "Size of one of the two files of each disk's write-ahead log, through which small writes of all partitions share a sync. Unless it is set, a file grows to 1MiB for each partition that writes to it, up to 256MiB. With 0 there is none: small writes reach the disk once and not twice, and each partition syncs its own files."},
	{Name: "remote.log.storage.system.enable", Type: Boolean, Default: "false", Group: groupTiering,
		Doc: "Kafka's switch for tiered storage. It need not be set: remote.storage.url turns it on."},
	{Name: "remote.storage.url", Type: String, Default: "", Group: groupTiering, Own: true,
		Doc: "The object store for tiered topics, the same on all nodes: s3://BUCKET/PREFIX, or file:///FOLDER for one node or a shared file system. Keys, region and endpoint are found as for a backup."},
	{Name: "remote.storage.cache.bytes", Type: Long, Unit: Bytes, Default: "1073741824", Valid: atLeast(16 << 20), Group: groupTiering, Own: true,
		Doc: "How much of the data directory downloads from the object store may use. Allow 16 MiB for each partition that is read from the object store at the same time."},
	{Name: "remote.log.manager.task.interval.ms", Type: Long, Unit: Milliseconds, Default: "30000", Valid: atLeast(10), Group: groupTiering,
		Doc: "How often a node looks for segments to copy or to drop, and for objects to delete."},
	{Name: "remote.log.manager.copy.max.bytes.per.second", Type: Long, Unit: Bytes, Default: maxLong, Valid: atLeast(1024), Group: groupTiering,
		Doc: "How many bytes a second a node copies to the object store at most."},
	{Name: "remote.log.manager.fetch.max.bytes.per.second", Type: Long, Unit: Bytes, Default: maxLong, Valid: atLeast(1024), Group: groupTiering,
		Doc: "How many bytes a second a node downloads from the object store at most."},
}

// topicDefaults are the broker configs that govern the defaults of topic
// configs.
func topicDefaults() []Definition {
	var defs []Definition
	for _, topic := range topicDefinitions {
		for _, name := range topic.Synonyms {
			d := topic
			d.Name, d.Synonyms, d.Kind, d.Mode = name, topic.Synonyms, Broker, ClusterWide
			d.Doc = "The default of the topic config " + topic.Name + "."
			if spelling, ok := spellings[name]; ok {
				spelling(&d)
			}
			if topic.Name == "retention.ms" {
				d.Valid = atLeastOrNone(1, "no limit")
			}
			defs = append(defs, d)
		}
	}
	return defs
}

// spellings are the configs that differ from the topic config that they govern
// by more than the name: in unit, or in that another spelling has the default.
var spellings = map[string]func(d *Definition){
	"log.retention.ms":                noDefault,
	"log.retention.minutes":           func(d *Definition) { noDefault(d); d.Type, d.Unit, d.Mode = Int, Minutes, ReadOnly },
	"log.retention.hours":             func(d *Definition) { d.Type, d.Unit, d.Mode, d.Default = Int, Hours, ReadOnly, "168" },
	"log.roll.ms":                     noDefault,
	"log.roll.hours":                  func(d *Definition) { d.Type, d.Unit, d.Mode, d.Default = Int, Hours, ReadOnly, "168" },
	"log.roll.jitter.ms":              noDefault,
	"log.roll.jitter.hours":           func(d *Definition) { d.Type, d.Unit, d.Mode, d.Default = Int, Hours, ReadOnly, "0" },
	"log.flush.interval.ms":           noDefault,
	"log.flush.scheduler.interval.ms": func(d *Definition) { d.Mode = ReadOnly },
}

func noDefault(d *Definition) { d.Default, d.NoDefault = "", true }

func init() {
	for i := range brokerDefinitions {
		d := &brokerDefinitions[i]
		d.Kind = Broker
		if own := slices.IndexFunc(shareGroupDefinitions, func(g Definition) bool { return slices.Contains(g.Synonyms, d.Name) }); own >= 0 {
			d.Doc = shareGroupDefinitions[own].Doc
		}
	}
}
