package history

import "fmt"

// AnomalyKind is a way in which a history cannot be that of a correct log.
type AnomalyKind uint8

const (
	// Disagreement: two readers, or a reader and the writer, have different
	// values at an offset.
	Disagreement AnomalyKind = iota

	// Lost: a record was acknowledged and is not there in the end.
	Lost

	// Skipped: a reader went from below an acknowledged record to above it
	// without getting it.
	Skipped

	// Duplicate: an idempotent producer's record is there twice.
	Duplicate

	// Reordered: an idempotent producer's record is behind one that it sent
	// later.
	Reordered

	// Phantom: a record was read that nobody sent, or that is not as it was
	// sent.
	Phantom

	// RefusedRead: a record was read whose producer was told that it was not
	// written.
	RefusedRead

	// ReaderBack: a reader got an offset that it had passed.
	ReaderBack

	// EndBack: the log's end was shown below where it had been before the
	// question was asked.
	EndBack

	// OffsetReused: a record was acknowledged at an offset below the log's end
	// as it was before the record was sent.
	OffsetReused

	// StartBack: the log's start was shown below where it had been before the
	// question was asked.
	StartBack

	// StartMoved: the log's start moved where nothing should move it.
	StartMoved

	// EpochChanged: a record was shown in two leader epochs, or in one below
	// that of the record before it.
	EpochChanged

	// CommitBack: a group's committed offset was shown below where it had been
	// before the question was asked.
	CommitBack

	// CommitPhantom: a group was told of an offset that it did not commit.
	CommitPhantom

	// Redelivered: a record was delivered after a worker was told that it is
	// accepted, or rejected.
	Redelivered

	// TwoWorkers: a record was delivered to a worker while another had it.
	TwoWorkers

	// CountBack: a delivery of a record has a lower number than one before it.
	CountBack

	// Unfinished: nobody accepted a record, and it has no dead letter, though the
	// group has nothing left to do.
	Unfinished

	// LetterMissing: a record was rejected, and has no dead letter.
	LetterMissing

	// LetterTwice: a record has several dead letters.
	LetterTwice

	// LetterOfAccepted: a record was accepted, and has a dead letter.
	LetterOfAccepted

	// KeyOrder: a record was delivered after a later one with its key.
	KeyOrder

	// Vanished: a confirmed job is not waiting, done or a dead letter, and nobody removed it.
	Vanished

	// Stalled: a queue delivers nothing or does not finish, though it has workers and there is no fault.
	Stalled

	// StateGrows: the state of a queue is larger than its open jobs explain.
	StateGrows

	// TakenAway: a worker has lost a job whose lock it had renewed.
	TakenAway

	// DeliveryUsedUp: a delivery counts although its worker gave the job back without starting it.
	DeliveryUsedUp

	// Hoarded: a worker got more jobs than it can start before their locks run out.
	Hoarded

	// WrongOutcome: the count, the isolation or the history of a job does not fit the outcomes of its attempts.
	WrongOutcome

	anomalyKinds
)

// String is the kind's name.
func (k AnomalyKind) String() string {
	if k >= anomalyKinds {
		return fmt.Sprintf("AnomalyKind(%d)", uint8(k))
	}
	return [...]string{
		"disagreement", "lost", "skipped", "duplicate", "reordered", "phantom",
		"refused record read", "reader went back", "end went back",
		"offset reused", "start went back", "start moved",
		"epoch changed", "commit went back", "commit that nobody made",
		"redelivered", "two workers", "delivery count went back", "unfinished",
		"dead letter missing", "two dead letters", "dead letter of an accepted record", "key out of order",
		"vanished", "stalled", "state grows", "taken away", "delivery used up", "hoarded", "wrong outcome",
	}[k]
}

// Anomaly is one finding.
type Anomaly struct {
	Kind      AnomalyKind
	Topic     string
	Partition int32 // -1: it is about a queue, whose name is in Topic
	Offset    int64 // -1 if unknown
	Value     Value
	Client    uint32 // who saw it, where one client did
	Text      string
}

// String is the finding on one line.
func (a Anomaly) String() string {
	s := fmt.Sprintf("%s: %s-%d offset %d", a.Kind, a.Topic, a.Partition, a.Offset)
	if a.Partition < 0 {
		s = fmt.Sprintf("%s: %s", a.Kind, a.Topic)
	}
	if a.Value != 0 {
		s += " value " + a.Value.String()
	}
	return s + ": " + a.Text
}

// Report is the result of [Check].
type Report struct {
	Ops       int64 // operations in the history
	Sent      int64 // records sent, whatever became of them
	Acked     int64 // of these acknowledged
	Refused   int64 // refused and nothing else
	Unknown   int64 // neither
	Read      int64 // different records read
	Delivered int64 // to workers, each time
	Accepted  int64 // by workers that were told so
	Letters   int64 // dead letters
	Anomalies []Anomaly
	Counts    map[AnomalyKind]int64 // all anomalies, kept or not
}

// Total is the number of all anomalies.
func (r *Report) Total() int64 {
	var total int64
	for _, n := range r.Counts {
		total += n
	}
	return total
}

// String is the report on one line.
func (r *Report) String() string {
	queue := ""
	if r.Delivered > 0 {
		queue = fmt.Sprintf(" %d deliveries, %d accepted, %d dead letters;", r.Delivered, r.Accepted, r.Letters)
	}
	return fmt.Sprintf("%d operations; %d records sent, %d acknowledged, %d refused, %d unknown, %d read;%s %d anomalies %v",
		r.Ops, r.Sent, r.Acked, r.Refused, r.Unknown, r.Read, queue, r.Total(), r.Counts)
}
