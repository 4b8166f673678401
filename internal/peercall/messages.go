package peercall

import "encoding/binary"

// The requests and answers of each [LeaderCall], and where their fields are on the wire.
// A field with the name Result is made by [Encode] and read by [Decode].

// Key names a partition, and perhaps a group that reads it. It converts to and from share.Key.
// It is the whole request of the calls that need nothing more.
type Key struct {
	Group     string
	Topic     [16]byte
	Partition int32
}

func (k Key) key() Key         { return k }
func (k Key) pack() frame      { return frame{key: k} }
func (Key) unpack(f frame) Key { return f.key }

// Done is an answer without content.
type Done struct{}

func (a Done) pack() (int64, []byte) { return 0, nil }

func (Done) unpack(_ int64, _ []byte) Done { return Done{} }

// Watermark is an answer that says only where the partition ends.
type Watermark struct {
	HighWatermark int64
}

func (a Watermark) pack() (int64, []byte) { return a.HighWatermark, nil }

func (Watermark) unpack(n int64, _ []byte) Watermark { return Watermark{n} }

// RewindRequest makes the group begin anew.
type RewindRequest struct {
	Key
	Offset int64 // −1 deletes the group's state
}

func (q RewindRequest) pack() frame {
	return frame{key: q.Key, offset: q.Offset}
}

func (RewindRequest) unpack(f frame) RewindRequest {
	return RewindRequest{f.key, f.offset}
}

// ViewRequest asks what the group does with the records from an offset on.
type ViewRequest struct {
	Key
	From    int64
	MaxRuns int
	Listing int8 // a queuewire.Listing
}

func (q ViewRequest) pack() frame {
	return frame{key: q.Key, offset: q.From, number: int64(q.MaxRuns), millis: int64(q.Listing)}
}

func (ViewRequest) unpack(f frame) ViewRequest {
	return ViewRequest{f.key, f.offset, int(f.number), int8(f.millis)}
}

// ViewAnswer answers a ViewRequest.
type ViewAnswer struct {
	HighWatermark int64
	View          []byte // as queuewire encodes it
}

func (a ViewAnswer) pack() (int64, []byte) { return a.HighWatermark, a.View }

func (ViewAnswer) unpack(n int64, b []byte) ViewAnswer { return ViewAnswer{n, b} }

// PurgeRequest makes the group discard records.
type PurgeRequest struct {
	Key
	First, Last int64
	All         bool // all records, locked ones too, and their ids
}

func (q PurgeRequest) pack() frame {
	return frame{key: q.Key, offset: q.First, number: q.Last, millis: when(q.All, 1)}
}

func (PurgeRequest) unpack(f frame) PurgeRequest {
	return PurgeRequest{f.key, f.offset, f.number, f.millis == 1}
}

// PurgeAnswer answers a PurgeRequest.
type PurgeAnswer struct {
	HighWatermark int64
	Counted       bool  // false for PurgeRequest.All, and from the nodes of earlier releases
	Jobs          int64 // that were discarded
	Locked        int64 // in the whole partition
}

func (a PurgeAnswer) pack() (int64, []byte) {
	if !a.Counted {
		return a.HighWatermark, nil
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(a.Jobs))
	return a.HighWatermark, binary.BigEndian.AppendUint64(b, uint64(a.Locked))
}

func (PurgeAnswer) unpack(n int64, b []byte) PurgeAnswer {
	if len(b) < 16 {
		return PurgeAnswer{HighWatermark: n}
	}
	return PurgeAnswer{n, true, int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[8:]))}
}

// SpanRequest names the records of a partition from First to Last.
type SpanRequest struct {
	Key
	First, Last int64
}

func (q SpanRequest) pack() frame { return frame{key: q.Key, offset: q.First, number: q.Last} }

func (SpanRequest) unpack(f frame) SpanRequest { return SpanRequest{f.key, f.offset, f.number} }

// RedriveRequest has records delivered again.
type RedriveRequest struct {
	Key
	First, Last int64
	DelayMillis int64
}

func (q RedriveRequest) pack() frame {
	return frame{key: q.Key, offset: q.First, number: q.Last, millis: q.DelayMillis}
}

func (RedriveRequest) unpack(f frame) RedriveRequest {
	return RedriveRequest{f.key, f.offset, f.number, f.millis}
}

// RedriveAnswer answers a RedriveRequest, a rewind or a replay.
type RedriveAnswer struct {
	HighWatermark int64
	Failure       []byte // empty, or made by [Failure]
}

func (a RedriveAnswer) pack() (int64, []byte) { return a.HighWatermark, a.Failure }

func (RedriveAnswer) unpack(n int64, b []byte) RedriveAnswer { return RedriveAnswer{n, b} }

// EndTransactionRequest says that a transaction that accepts records has ended (share.End).
type EndTransactionRequest struct {
	Key
	Producer       int64
	Epoch          int16
	Commit, Raised bool
}

func (q EndTransactionRequest) pack() frame {
	return frame{key: q.Key, offset: q.Producer, number: int64(q.Epoch), millis: when(q.Commit, 1) | when(q.Raised, 2)}
}

func (EndTransactionRequest) unpack(f frame) EndTransactionRequest {
	return EndTransactionRequest{f.key, f.offset, int16(f.number), f.millis&1 != 0, f.millis&2 != 0}
}

// EpochEndRequest asks where a leader epoch ends.
type EpochEndRequest struct {
	Key
	Epoch int32
}

func (q EpochEndRequest) pack() frame {
	return frame{key: q.Key, number: int64(q.Epoch)}
}

func (EpochEndRequest) unpack(f frame) EpochEndRequest {
	return EpochEndRequest{f.key, int32(f.number)}
}

// EpochEndAnswer answers an EpochEndRequest.
type EpochEndAnswer struct {
	Offset int64 // where the next epoch begins
}

func (a EpochEndAnswer) pack() (int64, []byte) { return a.Offset, nil }

func (EpochEndAnswer) unpack(n int64, _ []byte) EpochEndAnswer { return EpochEndAnswer{n} }

// TransactionOpenRequest asks a coordinator whether it has a marker's transaction open.
// Key names the coordinator's partition, and no group.
type TransactionOpenRequest struct {
	Key
	Producer        int64
	MarkerTopic     string
	MarkerPartition int32
}

func (q TransactionOpenRequest) pack() frame {
	q.Group = q.MarkerTopic
	return frame{key: q.Key, offset: q.Producer, number: int64(q.MarkerPartition)}
}

func (TransactionOpenRequest) unpack(f frame) TransactionOpenRequest {
	return TransactionOpenRequest{Key{"", f.key.Topic, f.key.Partition}, f.offset, f.key.Group, int32(f.number)}
}

// TransactionOpenAnswer answers a TransactionOpenRequest.
type TransactionOpenAnswer struct {
	Open bool
}

func (a TransactionOpenAnswer) pack() (int64, []byte) { return when(a.Open, 1), nil }

func (TransactionOpenAnswer) unpack(n int64, _ []byte) TransactionOpenAnswer {
	return TransactionOpenAnswer{n != 0}
}

// ChoreAnswer answers ReportPermits and ClaimAll.
type ChoreAnswer struct {
	NotBegun bool // the group has no state of the partition
}

func (a ChoreAnswer) pack() (int64, []byte) { return when(a.NotBegun, -1), nil }

func (ChoreAnswer) unpack(n int64, _ []byte) ChoreAnswer { return ChoreAnswer{n == -1} }

// PublishRequest appends a record batch.
type PublishRequest struct {
	Key
	Headers uint8 // which queue.Headers its records have
	Batch   []byte
	// Partitions is the size of the topic for which the batch was made, or 0 if any size will do. Release 0.8 ignores it.
	Partitions int32
}

func (q PublishRequest) pack() frame {
	return frame{key: q.Key, number: int64(q.Partitions)<<8 | int64(q.Headers), body: q.Batch}
}

func (PublishRequest) unpack(f frame) PublishRequest {
	return PublishRequest{f.key, uint8(f.number), f.body, int32(f.number >> 8)}
}

// PublishAnswer answers a PublishRequest.
type PublishAnswer struct {
	BaseOffset int64
	Result     []byte // which of the request's Headers a group ignores, if it has any
}

func (a PublishAnswer) pack() (int64, []byte) { return a.BaseOffset, a.Result }

func (PublishAnswer) unpack(n int64, b []byte) PublishAnswer { return PublishAnswer{n, b} }

// TakeFlags say which jobs a take gets.
type TakeFlags byte

// The flags, with their bits on the wire.
const (
	TakeSameKey   TakeFlags = 1 << iota // see lease.Take
	TakeAnyway                          // even if another partition has more urgent jobs
	TakeThorough                        // see lease.Take
	TakeAgain                           // if the lease has jobs already, it gets those
	TakeOnlyAgain                       // and no others
	TakeLook                            // see lease.Take
	TakeIsolates                        // see lease.Take
	TakeExtras                          // the caller can read lease.Job.Uncounted and History, which release 0.5 cannot
)

// TakeRequest locks jobs for a lease.
type TakeRequest struct {
	Key
	Lease      int64
	MaxJobs    int64
	LockMillis int64 // 0: the group's lock duration
	Flags      TakeFlags
	// Release 0.5 ignores these.
	ID     uint64 // the hash of a lease.TakeID; 0: none
	Worker string
}

func (q TakeRequest) pack() frame {
	body := make([]byte, 0, 1+8+len(q.Worker))
	body = append(body, byte(q.Flags))
	if q.ID != 0 || q.Worker != "" {
		body = binary.BigEndian.AppendUint64(body, q.ID)
		body = append(body, q.Worker...)
	}
	return frame{key: q.Key, offset: q.Lease, number: q.MaxJobs, millis: q.LockMillis, body: body}
}

func (TakeRequest) unpack(f frame) TakeRequest {
	q := TakeRequest{Key: f.key, Lease: f.offset, MaxJobs: f.number, LockMillis: f.millis}
	if len(f.body) > 0 {
		q.Flags = TakeFlags(f.body[0])
	}
	if len(f.body) >= 1+8 {
		q.ID = binary.BigEndian.Uint64(f.body[1:])
		q.Worker = string(f.body[1+8:])
	}
	return q
}

// TakeAnswer answers a TakeRequest.
type TakeAnswer struct {
	Referred   bool // ask the partition MoreUrgent first
	MoreUrgent int32
	AllLocked  bool   // a thorough take has found that no more jobs may be locked
	Result     []byte // the jobs
}

func (a TakeAnswer) pack() (int64, []byte) {
	if a.Referred {
		return int64(a.MoreUrgent) + 1, a.Result
	}
	return when(a.AllLocked, -1), a.Result
}

func (TakeAnswer) unpack(n int64, b []byte) TakeAnswer {
	return TakeAnswer{n > 0, int32(max(n-1, 0)), n == -1, b}
}

// WatchRequest is answered when jobs are ready, or when the wait is over.
type WatchRequest struct {
	Key
	WaitMillis int64
	// Early allows a response as soon as new records are being replicated. Release 0.7 ignores it.
	Early bool
}

func (q WatchRequest) pack() frame {
	f := frame{key: q.Key, millis: q.WaitMillis}
	if q.Early {
		f.number = 1
	}
	return f
}

func (WatchRequest) unpack(f frame) WatchRequest {
	return WatchRequest{f.key, f.millis, f.number&1 != 0}
}

// HoldRequest settles jobs of a lease, and locks more for it.
type HoldRequest struct {
	Key
	Lease      int64
	MaxJobs    int64
	LockMillis int64
	Round      []byte // the consumers and the settlements, as package lease encodes them
}

func (q HoldRequest) pack() frame {
	return frame{key: q.Key, offset: q.Lease, number: q.MaxJobs, millis: q.LockMillis, body: q.Round}
}

func (HoldRequest) unpack(f frame) HoldRequest {
	return HoldRequest{f.key, f.offset, f.number, f.millis, f.body}
}

// ReadyAnswer answers Watch and Hold.
type ReadyAnswer struct {
	Ready  int64  // how many jobs can be taken now
	Result []byte // of Hold: the offsets whose locks were lost, and the new jobs
}

func (a ReadyAnswer) pack() (int64, []byte) { return a.Ready, a.Result }

func (ReadyAnswer) unpack(n int64, b []byte) ReadyAnswer { return ReadyAnswer{n, b} }

// SettleRequest says what became of some jobs of a lease (lease.Outcome).
type SettleRequest struct {
	Key
	Lease        int64
	Verdict      int8
	Exact, Late  bool
	HasNextTake  bool // Jobs begins with the id of a take; only from feature level 14 on
	HasError     bool // then comes a queuewire.JobError; only from feature level 13 on
	Fingerprints bool // then come those of the receipts
	HasResults   bool // then a result report for each job; only from feature level 14 on
	NotStarted   bool
	Deliveries   int16 // of the receipts; only with Exact or Late
	TimeMillis   int64
	Jobs         []byte // the offsets and the reason, as package lease encodes them
}

func (q SettleRequest) pack() frame {
	number := int64(q.Verdict) | when(q.Exact, settleExact) | when(q.Late, settleLate) | when(q.Fingerprints, settleFingerprints)
	number |= when(q.Exact || q.Late, int64(q.Deliveries)<<16)
	number |= when(q.HasError, settleError) | when(q.NotStarted, settleNotStarted) | when(q.HasResults, settleResults)
	number |= when(q.HasNextTake, settleNextTake)
	return frame{key: q.Key, offset: q.Lease, number: number, millis: q.TimeMillis, body: q.Jobs}
}

func (SettleRequest) unpack(f frame) SettleRequest {
	return SettleRequest{
		Key: f.key, Lease: f.offset, Verdict: int8(f.number), Deliveries: int16(f.number >> 16), TimeMillis: f.millis, Jobs: f.body,
		Exact: f.number&settleExact != 0, Late: f.number&settleLate != 0, Fingerprints: f.number&settleFingerprints != 0,
		HasError: f.number&settleError != 0, NotStarted: f.number&settleNotStarted != 0, HasResults: f.number&settleResults != 0,
		HasNextTake: f.number&settleNextTake != 0,
	}
}

const (
	settleExact = 1 << (8 + iota)
	settleLate
	settleFingerprints
	settleError
	settleNotStarted
	settleResults
	settleNextTake
)

// ResultAnswer answers Settle and Count.
type ResultAnswer struct {
	Result []byte // of Settle: a share.Standing for each job; of Count: a queuewire.View
}

func (a ResultAnswer) pack() (int64, []byte) { return 0, a.Result }

func (ResultAnswer) unpack(_ int64, b []byte) ResultAnswer { return ResultAnswer{b} }

// when returns n if yes is true, and 0 otherwise.
func when(yes bool, n int64) int64 {
	if yes {
		return n
	}
	return 0
}
