package advice

import (
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Reading is what brokers know of a group at a moment.
type Reading struct {
	At         time.Time
	Consumers  int                // members of the group
	Workers    []queuewire.Worker // its other workers, from the register
	Partitions []PartitionReading
	// Leaders are the nodes that lead partitions of a share group. Nil means that it is a
	// consumer group.
	Leaders []LeaderReading
	Queues  []QueueReading // of a share group
	Limits  Limits
	Paused  bool
	// AtSource, Delays and DeadLetters are as in Sample.
	AtSource    string
	Delays      bool
	DeadLetters bool
	Drain       time.Duration // the target time to clear a backlog; 0: DefaultDrain
	Missing     string        // the data that could not be collected; empty: none is missing
	Uncounted   bool          // what is missing is some of Workers
	// CommittedAlone is set if readers commit without being members. See group.Usage.
	CommittedAlone time.Time
}

// PartitionReading is a partition that the group reads.
type PartitionReading struct {
	Topic     string
	Partition int32
	End       int64 // the end offset; −1: not known
	// Committed and Lag are the committed offset and the lag of a consumer group, or −1 if it has
	// none.
	Committed, Lag int64
	Unconfirmed    int64     // the lag if the group has committed nothing here. Lag includes it only without consumers
	Deleted        int64     // the offsets after Committed that are no longer in the log
	Oldest         time.Time // the timestamp of the first uncommitted record; zero: there is none, or it is not known
}

// LeaderReading is what a node knows of a share group in the partitions that it leads.
type LeaderReading struct {
	Node int32
	// Totals since the node started.
	Done, Failed, Ended int64
	TimedOut            int64 `json:",omitzero"` // the part of Failed whose locks ran out
	Replaced            int64 `json:",omitzero"` // by a newer record with their key
	Expired             int64 `json:",omitzero"`
	Work                Work

	Ready, Locked, Delayed int64
	Blocked                int64 // behind a record with their key, or behind an open transaction
	Limited                int64 // the part of Ready that waits for a limit
	Unread                 int64 // the part of Ready that may turn out to be delayed or blocked
	Renewed                int64 // the part of Locked whose locks were renewed
	Oldest                 time.Time
	Busy                   []uint64 // the members that have records, as hashes of their ids

	Retrying int64 `json:",omitzero"` // the part of Delayed that waits for a retry
	// Of the queue's last jobs here, these have finished or wait for a retry. Release 0.7 does not send them.
	NewestFinished, NewestRetrying int64 `json:",omitzero"`

	// Workers without a connection are no members of the group. Leases is how many of their takes hold
	// jobs, and Leasing says that one has asked for jobs lately.
	Leases  int
	Leasing bool
	// Gateways has the entry of Busy for each of these leases that stands for AMQP's consumers.
	Gateways []uint64 `json:",omitempty"`
	// TakesByWorker says whose the other leases are. Older nodes do not send it, so each of their takes counts as a worker.
	TakesByWorker []WorkerTakes `json:",omitempty"`

	// Timed is always true. Nodes of release 0.5 ignore Served and Serving without it.
	Timed   bool
	Served  share.Served  `json:",omitzero"` // since the node started
	Serving share.Serving `json:",omitzero"`
}

// restartedSince reports whether the node's totals have fallen.
func (l *LeaderReading) restartedSince(last *LeaderReading) bool {
	return l.Done < last.Done || l.Failed < last.Failed || l.Work.Seconds < last.Work.Seconds
}

// Meter turns the totals of consecutive readings into samples. The zero value is ready to use. It
// is not safe for concurrent use.
type Meter struct {
	last       time.Time
	partitions map[place]*progress
	leaders    map[int32]LeaderReading
	notDue     int64 // records that could not be delivered yet at the last reading
	overcount  int64 // how much more notDue grew than records arrived; subtracted from the next arrivals

	workers   int                     // how many consumers were no members
	consumers map[string]share.Served // the totals of AMQP's consumers, by their ids
	backlog   bool                    // records were ready
	single    bool                    // the last consumers allowed only one to be active

	processes processes
	advanced  time.Time // when a consumer group last committed progress in any partition

	queues map[string]*stallDetector // by topic
}

type place struct {
	topic     string
	partition int32
}

// progress holds a partition's offsets at the last reading.
type progress struct {
	end, committed int64
	at             time.Time // of the reading
	arrivedAfter   time.Time // the unread records are known to have arrived after this time; zero: it is not known
	behind         bool      // the committed offset was below the end offset of the previous reading
	uncommitted    time.Time // when the first record arrived while the group had no offset; zero: none has
	hadBacklog     bool      // a record has been seen to wait at the committed offset
	moved          time.Time // when the committed offset last changed, or the group was not behind
}

// Read returns the sample for the time from the previous reading to r.
func (m *Meter) Read(r *Reading) Sample {
	s := Sample{
		At: r.At, Consumers: r.Consumers, Limits: r.Limits, Paused: r.Paused, DeadLetters: r.DeadLetters,
		Drain: r.Drain, Missing: r.Missing, Uncounted: r.Uncounted, AtSource: r.AtSource, Delays: r.Delays, Queues: r.Queues,
	}
	m.countWorkers(r, &s)
	if r.Missing != "" {
		m.readQueues(r, &s)
		return s // the next complete reading covers this period too
	}
	took := r.At.Sub(m.last)
	if m.last.IsZero() {
		took = 0
	}
	m.last = r.At
	before := m.partitions
	m.partitions = make(map[place]*progress, len(r.Partitions))
	w := walk{sample: &s, now: r.At, commits: r.Leaders == nil}
	for i := range r.Partitions {
		p := &r.Partitions[i]
		at := place{p.Topic, p.Partition}
		m.partitions[at] = w.partition(p, before[at])
	}
	if r.Leaders != nil {
		m.readLeaders(r, &s)
		m.readConsumers(r, &s, took)
		m.readQueues(r, &s)
		return s
	}
	s.Partitions = len(r.Partitions)
	s.Assigned = r.At.Sub(r.CommittedAlone) < assignedFor
	if w.moved == 0 && s.Done > 0 {
		// No partition that is behind has moved, while the others keep up. More consumers would not help them,
		// and their consumers say nothing about the speed of the others.
		w.behind = 0
		w.blocked += w.lag
	}
	s.Busy, s.Behind = min(w.behind, r.Consumers), w.behind
	s.Locked = int64(s.Busy) // each consumer works on one record after the other
	if s.Busy > 0 {
		// A consumer group reports no processing times, so estimate them from the throughput of the
		// busy consumers. These also did their share of the work in the partitions that are not
		// behind.
		moved := w.moved + (s.Done-w.moved)*int64(s.Busy)/int64(r.Consumers)
		if moved > 0 {
			s.Work.Add(moved, took*time.Duration(s.Busy)/time.Duration(moved))
		}
	}
	s.Served = s.Work.served()
	if s.Done > 0 {
		m.advanced = r.At
	}
	if r.At.Sub(m.advanced) < stuckFor { // in a quiet topic, the other partitions do not advance at every reading
		s.StuckPartition, s.Standing = w.stalled, w.blocked
	}
	return s
}

// commitsWithin is how long a consumer group may go without a commit before that is reported. Commits are the only sign
// of its progress, and a sink that writes files commits only every 5 or 10 minutes.
const commitsWithin = 15 * time.Minute

// assignedFor is how long Reading.CommittedAlone counts as a reader. Flink commits only at its checkpoints, which can be
// many minutes apart.
const assignedFor = 30 * time.Minute

// walk sums the progress of a group's partitions during one call of Read.
type walk struct {
	sample  *Sample
	now     time.Time
	commits bool   // it is a consumer group; a share group has no committed offsets
	behind  int    // partitions that had a lag at this reading and the previous one
	moved   int64  // the records that the group has finished in those partitions
	lag     int64  // the lag of those partitions
	blocked int64  // the lag of the stalled partitions
	stalled string // describes one stalled partition
}

func (w *walk) partition(p *PartitionReading, last *progress) *progress {
	next := &progress{end: p.End, committed: p.Committed, at: w.now, moved: w.now}
	if last == nil {
		last = next
	}
	if p.End < 0 {
		next.end = last.end
	}
	if last.end >= 0 {
		w.sample.Came += max(0, next.end-last.end)
	}
	w.sample.Unconfirmed += p.Unconfirmed
	if p.Committed < 0 || p.Lag < 0 {
		w.sample.Uncommitted++
		next.uncommitted = last.uncommitted
		if next.uncommitted.IsZero() && last.end >= 0 && next.end > last.end {
			next.uncommitted = w.now
		}
		if w.commits && !next.uncommitted.IsZero() && w.now.Sub(next.uncommitted) >= commitsWithin {
			w.sample.NeverCommitted++
		}
		return next
	}
	w.sample.Ready += p.Lag
	// Most clients do not commit past trailing markers and aborted records, so deleted offsets alone prove no loss.
	next.hadBacklog = p.Lag > 0 && p.Deleted == 0 || last.hadBacklog && p.Committed == last.committed
	if next.hadBacklog {
		w.sample.Deleted += p.Deleted
	}
	next.arrivedAfter = last.arrivedAfter
	if last != next && last.end >= 0 && p.Committed >= last.end {
		next.arrivedAfter = last.at
	}
	if p.Lag > 0 && !p.Oldest.IsZero() {
		// A timestamp may be the time of an event, long before its record arrived.
		w.sample.Oldest = max(w.sample.Oldest, min(w.now.Sub(p.Oldest), w.now.Sub(next.arrivedAfter)))
	}
	done := int64(0)
	if last.committed >= 0 {
		done = max(0, p.Committed-last.committed)
	}
	w.sample.Done += done
	next.behind = p.Committed < last.end
	if !next.behind || !last.behind {
		return next
	}
	if done == 0 {
		next.moved = last.moved
	}
	if still := w.now.Sub(next.moved); still >= stuckFor {
		w.blocked += p.Lag
		if still >= commitsWithin {
			w.stalled = fmt.Sprintf("partition %d of %s has been stuck at offset %d for %s, while other partitions advance", p.Partition, p.Topic, p.Committed, age(still))
		}
		return next
	}
	w.behind++
	w.moved += done
	w.lag += p.Lag
	return next
}

// readLeaders adds what the leaders of a share group's partitions have counted. If a node's totals
// have fallen, it has restarted, and its events are left out of this sample.
func (m *Meter) readLeaders(r *Reading, s *Sample) {
	busy, leaders := map[uint64]bool{}, make(map[int32]LeaderReading, len(r.Leaders))
	unread := int64(0)
	for _, l := range r.Leaders {
		leaders[l.Node] = l
		s.Ready += l.Ready - l.Limited
		s.Limited += l.Limited
		s.Locked += l.Locked
		s.Delayed += l.Delayed
		s.Retrying += l.Retrying
		s.Blocked += l.Blocked
		s.Renewed += l.Renewed
		unread += min(l.Unread, l.Ready-l.Limited)
		s.Serving.Add(l.Serving)
		s.Takes += l.Leases - len(l.Gateways)
		if !l.Oldest.IsZero() {
			s.Oldest = max(s.Oldest, r.At.Sub(l.Oldest))
		}
		for _, member := range l.Busy {
			if !slices.Contains(l.Gateways, member) {
				busy[member] = true
			}
		}
		last, known := m.leaders[l.Node]
		if m.leaders == nil { // first reading: start with the processing times since the node started
			for i, n := range l.Work.Records {
				s.Work.Records[i] += n
			}
			s.Work.Seconds += l.Work.Seconds
			s.Served.Add(l.Served)
		}
		if !known || l.restartedSince(&last) {
			continue
		}
		s.Came -= max(0, l.Replaced-last.Replaced) // a replacement adds no work
		s.Done += l.Done - last.Done
		s.Failed += l.Failed - last.Failed
		s.TimedOut += max(0, l.TimedOut-last.TimedOut)
		s.Ended += max(0, l.Ended-last.Ended)
		for i := range s.Work.Records {
			s.Work.Records[i] += max(0, l.Work.Records[i]-last.Work.Records[i])
		}
		s.Work.Seconds += l.Work.Seconds - last.Work.Seconds
		s.Served.Add(l.Served.Since(last.Served))
	}
	for node, l := range m.leaders { // keep the totals of former leaders, which may lead again
		if _, still := leaders[node]; !still {
			leaders[node] = l
		}
	}
	m.leaveOutLater(s, unread)
	m.leaders = leaders
	s.Busy = len(busy) - m.processes.takes + len(m.processes.busy)
	s.Takes -= m.processes.takes
}

// leaveOutLater corrects s so that a delayed record arrives when it becomes deliverable, not when
// it is published.
func (m *Meter) leaveOutLater(s *Sample, unread int64) {
	s.Ready -= unread
	notDue := s.Delayed + unread
	if s.Ready+s.Locked+s.Limited == 0 {
		notDue += s.Blocked // they wait for a later time or a transaction
		s.Oldest = 0
	}
	if m.leaders != nil {
		// The end offsets were read a moment before the leaders' counts. So a record may be in
		// notDue now, and in Came only at the next reading. overcount carries that difference over.
		came := s.Came - (notDue - m.notDue)
		s.Came, m.overcount = max(0, came-m.overcount), max(0, -came)
	}
	m.notDue = notDue
}
