package peercall

// Call is the first byte of a request. A number is never used again for something else.
// The numbers 1, 4, 71 and 151 are retired.
type Call byte

// The calls whose handlers read the bytes themselves.
const (
	SaveState           Call = 2   // changes of the stored state of a share partition
	DeleteState         Call = 3   // delete it
	LoadStatePart       Call = 5   // that state from an offset on, for the partition's leader
	StateSummary        Call = 6   // that state without the batches, for anybody
	LastDeadLetter      Call = 66  // the last sequence number of a producer of dead letters
	WriteDeadLetters    Call = 67  // append a batch of dead letters
	WriteMarkers        Call = 80  // markers for partitions that the node leads
	AddToTransactions   Call = 81  // partitions of transactions that the node coordinates
	QueueReports        Call = 82  // what share groups do in the partitions that the node leads
	Advice              Call = 83  // the advice for a group that the node coordinates
	DeadLetterOrigins   Call = 110 // the records that the dead letters of a producer stand for
	PositionsAndReaders Call = 111 // how far the node's groups are, and which share groups read which topics
	ReadersOfTopics     Call = 112 // PositionsAndReaders for some topics, with the positions of consumer groups only
	ClientRequest       Call = 124 // a request of Kafka's protocol, with its principal
	AwaitMetadata       Call = 141 // answers when the node's metadata has reached an index
	AskPermits          Call = 130 // a partition's leader reports its permits, and asks for more
	ClaimIDs            Call = 131 // which record is the first with each id
	QueueUse            Call = 152 // the node's AMQP consumers of some queues
	PublishNumbered     Call = 180 // messages of AMQP for queues in the node's memory
	ReadersBehind       Call = 181 // whether the publishers of such queues must wait
	Connections         Call = 185 // list the node's connections of AMQP, or close one
	Figures             Call = 160 // the node's last hour, or the advice for its groups
	ConsoleTasks        Call = 161 // the long actions of a user in the node's console
)

// The calls to the leader of a partition.
const (
	HighWatermark   LeaderCall[Key, Watermark]                                = 64
	Rewind          LeaderCall[RewindRequest, RedriveAnswer]                  = 65
	Wake            LeaderCall[Key, Watermark]                                = 68 // the share partition must act without a client's request
	View            LeaderCall[ViewRequest, ViewAnswer]                       = 69
	Purge           LeaderCall[PurgeRequest, PurgeAnswer]                     = 70
	Redrive         LeaderCall[RedriveRequest, RedriveAnswer]                 = 72
	EndTransaction  LeaderCall[EndTransactionRequest, Watermark]              = 73
	EpochEnd        LeaderCall[EpochEndRequest, EpochEndAnswer]               = 90
	TransactionOpen LeaderCall[TransactionOpenRequest, TransactionOpenAnswer] = 91
	Take            LeaderCall[TakeRequest, TakeAnswer]                       = 120
	Watch           LeaderCall[WatchRequest, ReadyAnswer]                     = 121
	Settle          LeaderCall[SettleRequest, ResultAnswer]                   = 122
	Publish         LeaderCall[PublishRequest, PublishAnswer]                 = 123
	Count           LeaderCall[Key, ResultAnswer]                             = 125 // how many jobs are in each state
	Load            LeaderCall[Key, Done]                                     = 140 // the share partition is loaded, because its group acts without workers
	ReportPermits   LeaderCall[Key, ChoreAnswer]                              = 132 // the share partition must report its permits
	ClaimAll        LeaderCall[Key, ChoreAnswer]                              = 133 // answers when all records have claimed their ids
	Hold            LeaderCall[HoldRequest, ReadyAnswer]                      = 150
)

// The calls for the entries of queues.
const (
	SyncGroup   LeaderCall[IndexRequest, GroupAnswer]   = 170 // a group's coordinator makes it agree with its queues
	RemoveState LeaderCall[RemoveStateRequest, Done]    = 171 // of a deleted queue
	OffsetAt    LeaderCall[OffsetRequest, OffsetAnswer] = 172 // where a new queue begins
	Seal        LeaderCall[IndexRequest, Done]          = 173 // answers when the partition of a sealed queue has its last record
	SyncPending Call                                    = 174 // SyncGroup for the node's groups that wait for it
)

// The calls for rewinds, redrives and dead letters.
const (
	Replay            LeaderCall[SpanRequest, RedriveAnswer] = 210 // a rewind that keeps the unfinished records
	DeadLetterSources LeaderCall[SpanRequest, ResultAnswer]  = 211 // the queues whose dead letters are among some records
	MoveAhead         LeaderCall[SpanRequest, Done]          = 212 // copies of dead letters come first in the order of their keys
	HasRecords        Call                                   = 213 // whether compaction has left some records in the node's replica
	TopicConsumers    Call                                   = 214 // the positions of the consumer groups of one topic
)

// PushStatus asks the node that posts the jobs of a queue how that goes.
const PushStatus Call = 241

// CutStep is a step of the cut of a backup.
const CutStep Call = 240

// Workers asks for a node's part of the register of workers.
const Workers Call = 190

// The calls about single jobs.
const (
	Jobs      LeaderCall[JobsRequest, ResultAnswer]      = 200 // the states of some
	ChangeJob LeaderCall[ChangeJobRequest, ResultAnswer] = 201
	Due       LeaderCall[ViewRequest, ViewAnswer]        = 202 // View, with the delayed records in the order in which they are due
	// RestoreHistories gives redriven jobs the histories of their dead letters. It needs feature level 13.
	RestoreHistories LeaderCall[HistoriesRequest, Done] = 203
	// RetryNow ends the backoff of retrying jobs. It needs feature level 14.
	RetryNow LeaderCall[JobsRequest, ResultAnswer] = 204
)

// The calls about the end of a job. They need feature level 14.
const (
	AwaitJobEnd LeaderCall[AwaitJobRequest, ResultAnswer]   = 205 // the answer is not empty if the job may have ended
	FindResult  LeaderCall[FindResultRequest, ResultAnswer] = 206 // goes to the leader of the results partition
)

// EndedJobs is answered with one byte for each offset, which is 1 if that job may have ended. It needs feature level 15.
const EndedJobs LeaderCall[JobsRequest, ResultAnswer] = 207

// Members asks the coordinator of a share group for them.
const Members LeaderCall[Key, ResultAnswer] = 220

// WouldRemove asks what other rules would remove from a partition.
const WouldRemove LeaderCall[RemovalRequest, ResultAnswer] = 221

// The calls for the queues of mirrors. They need feature level 13.
const (
	MirrorOp  LeaderCall[MirrorOpRequest, ResultAnswer] = 222 // read or write a part of a queue's state
	AdoptCopy LeaderCall[RewindRequest, RedriveAnswer]  = 223 // Rewind, but to the copied state if there is one
)

// names has each call at its number, so two calls with one number do not compile. A call that is
// missing here cannot get a handler.
var names = [256]string{
	SaveState:           "save state",
	DeleteState:         "delete state",
	LoadStatePart:       "load state part",
	StateSummary:        "state summary",
	HighWatermark:       "high watermark",
	Rewind:              "rewind",
	LastDeadLetter:      "last dead letter",
	WriteDeadLetters:    "write dead letters",
	Wake:                "wake",
	View:                "view",
	Purge:               "purge",
	Redrive:             "redrive",
	Replay:              "replay",
	DeadLetterSources:   "dead letter sources",
	MoveAhead:           "move ahead",
	HasRecords:          "has records",
	TopicConsumers:      "topic consumers",
	EndTransaction:      "end transaction",
	WriteMarkers:        "write markers",
	AddToTransactions:   "add to transactions",
	PushStatus:          "push status",
	CutStep:             "cut step",
	Workers:             "workers",
	QueueReports:        "queue reports",
	Advice:              "advice",
	EpochEnd:            "epoch end",
	TransactionOpen:     "transaction open",
	DeadLetterOrigins:   "dead letter origins",
	PositionsAndReaders: "positions and readers",
	ReadersOfTopics:     "readers of topics",
	Take:                "take",
	Watch:               "watch",
	Settle:              "settle",
	Publish:             "publish",
	ClientRequest:       "client request",
	Count:               "count",
	Load:                "load",
	AwaitMetadata:       "await metadata",
	AskPermits:          "ask permits",
	ClaimIDs:            "claim ids",
	ReportPermits:       "report permits",
	ClaimAll:            "claim all",
	Hold:                "hold",
	QueueUse:            "queue use",
	PublishNumbered:     "publish numbered",
	ReadersBehind:       "readers behind",
	Connections:         "connections",
	Figures:             "figures",
	ConsoleTasks:        "console tasks",
	SyncGroup:           "sync group",
	RemoveState:         "remove state",
	OffsetAt:            "offset at",
	Schedule:            "schedule",
	Clock:               "clock",
	Seal:                "seal",
	SyncPending:         "sync pending",
	Jobs:                "jobs",
	ChangeJob:           "change job",
	Members:             "members",
	WouldRemove:         "would remove",
	Due:                 "due",
	RestoreHistories:    "restore histories",
	RetryNow:            "retry now",
	AwaitJobEnd:         "await job end",
	FindResult:          "find result",
	EndedJobs:           "ended jobs",
	MirrorOp:            "mirror op",
	AdoptCopy:           "adopt copy",
}
