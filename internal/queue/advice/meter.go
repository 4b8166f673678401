package advice

import (
	"fmt"
	"time"
)

// Reading is what brokers know of a group at a moment.
type Reading struct {
	At         time.Time
	Consumers  int
	Partitions []PartitionReading
	// Leaders are the nodes that lead partitions of a share group. Nil means that it is a
	// consumer group.
	Leaders []LeaderReading
	Paused  bool
	Drain   time.Duration // in which a backlog should be gone; 0: DefaultDrain
	Missing string        // what is not known; empty: nothing
}

// PartitionReading is a partition that the group reads.
type PartitionReading struct {
	Topic     string
	Partition int32
	End       int64 // after the last record; −1: not known
	// Committed and Lag are those of a consumer group; −1: there are none.
	Committed, Lag int64
	Oldest         time.Time // of the records that are not committed; zero: there are none, or it is not known
}

// LeaderReading is what a node knows of a share group in the partitions that it leads.
type LeaderReading struct {
	Node int32
	// What has happened since the node was started.
	Done, Failed, Ended int64
	Work                Work

	Ready, Locked, Delayed int64
	Blocked                int64   // behind a record with their key, or behind an open transaction
	Unread                 int64   // of Ready: they may turn out to be delayed or blocked
	Renewed                int64   // of Locked: their locks were extended
	Running                float64 // seconds that the locked records have been worked on so far, all together
	Oldest                 time.Time
	Busy                   []uint64 // the members that have records, as hashes of their ids
}

// Meter works out what happens between two readings of a group. Its zero value has seen
// nothing yet. It is not safe for concurrent use.
type Meter struct {
	last       time.Time
	partitions map[place]*progress
	leaders    map[int32]LeaderReading
	notDue     int64 // records that no consumer could help with at the last reading
	overcount  int64 // by how many these had grown more than records had come
}

type place struct {
	topic     string
	partition int32
}

// progress is how far a partition was at the last reading.
type progress struct {
	end, committed int64
	behind         bool      // the group had not reached the end of the reading before
	moved          time.Time // when the committed offset last changed, or the group was not behind
}

// Read takes a reading. What has happened counts from the one before.
func (m *Meter) Read(r *Reading) Sample {
	s := Sample{At: r.At, Consumers: r.Consumers, Paused: r.Paused, Drain: r.Drain, Missing: r.Missing}
	if r.Missing != "" {
		return s // what has happened meanwhile counts at the next reading
	}
	took := r.At.Sub(m.last)
	if m.last.IsZero() {
		took = 0
	}
	m.last = r.At
	before := m.partitions
	m.partitions = make(map[place]*progress, len(r.Partitions))
	w := walk{sample: &s, now: r.At}
	for i := range r.Partitions {
		p := &r.Partitions[i]
		at := place{p.Topic, p.Partition}
		m.partitions[at] = w.partition(p, before[at])
	}
	if r.Leaders != nil {
		m.readLeaders(r, &s)
		return s
	}
	s.Partitions = len(r.Partitions)
	s.Busy, s.Behind = min(w.behind, r.Consumers), w.behind
	s.Locked = int64(s.Busy) // each consumer works on one record after the other
	if s.Busy > 0 {
		// Busy consumers also have their share of the partitions that are not behind.
		moved := w.moved + (s.Done-w.moved)*int64(s.Busy)/int64(r.Consumers)
		if moved > 0 {
			s.Work.Add(moved, took*time.Duration(s.Busy)/time.Duration(moved))
		}
	}
	if s.Done > 0 {
		s.Stalled, s.Standing = w.stalled, w.blocked
	}
	return s
}

// walk adds up what happens in the partitions of a group.
type walk struct {
	sample  *Sample
	now     time.Time
	behind  int    // partitions that the group was behind in all the time
	moved   int64  // the records that it has finished there
	blocked int64  // records in those that do not move any more
	stalled string // one of these
}

func (w *walk) partition(p *PartitionReading, last *progress) *progress {
	next := &progress{end: p.End, committed: p.Committed, moved: w.now}
	if last == nil {
		last = next
	}
	if p.End < 0 {
		next.end = last.end
	}
	if last.end >= 0 {
		w.sample.Came += max(0, next.end-last.end)
	}
	if p.Committed < 0 || p.Lag < 0 {
		return next
	}
	w.sample.Ready += p.Lag
	if p.Lag > 0 && !p.Oldest.IsZero() {
		w.sample.Oldest = max(w.sample.Oldest, w.now.Sub(p.Oldest))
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
		w.stalled = fmt.Sprintf("partition %d of %s has stood at offset %d for %s, and others go on", p.Partition, p.Topic, p.Committed, age(still))
		return next
	}
	w.behind++
	w.moved += done
	return next
}

// readLeaders adds what the leaders of a share group's partitions have counted. A node that
// was started anew begins at 0.
func (m *Meter) readLeaders(r *Reading, s *Sample) {
	busy, leaders := map[uint64]bool{}, make(map[int32]LeaderReading, len(r.Leaders))
	unread := int64(0)
	for _, l := range r.Leaders {
		leaders[l.Node] = l
		s.Ready += l.Ready
		s.Locked += l.Locked
		s.Delayed += l.Delayed
		s.Blocked += l.Blocked
		s.Renewed += l.Renewed
		unread += min(l.Unread, l.Ready)
		s.Running += l.Running
		if !l.Oldest.IsZero() {
			s.Oldest = max(s.Oldest, r.At.Sub(l.Oldest))
		}
		for _, member := range l.Busy {
			busy[member] = true
		}
		last, known := m.leaders[l.Node]
		if m.leaders == nil { // how long records took before is better than nothing
			for i, n := range l.Work.Records {
				s.Work.Records[i] += n
			}
			s.Work.Seconds += l.Work.Seconds
		}
		if !known || l.Done < last.Done || l.Failed < last.Failed || l.Work.Seconds < last.Work.Seconds {
			continue
		}
		s.Done += l.Done - last.Done
		s.Failed += l.Failed - last.Failed
		s.Ended += max(0, l.Ended-last.Ended)
		for i := range s.Work.Records {
			s.Work.Records[i] += max(0, l.Work.Records[i]-last.Work.Records[i])
		}
		s.Work.Seconds += l.Work.Seconds - last.Work.Seconds
	}
	for node, l := range m.leaders { // it may lead some of them again
		if _, still := leaders[node]; !still {
			leaders[node] = l
		}
	}
	m.leaveOutLater(s, unread)
	m.leaders, s.Busy = leaders, len(busy)
}

// leaveOutLater makes records count when a consumer can get them, and not when they are published.
func (m *Meter) leaveOutLater(s *Sample, unread int64) {
	s.Ready -= unread
	notDue := s.Delayed + unread
	if s.Ready+s.Locked == 0 {
		notDue += s.Blocked // they wait for a later time or a transaction
		s.Oldest = 0
	}
	if m.leaders != nil {
		// The ends of the partitions were read a moment earlier. So the next reading may have records
		// that are counted here already.
		came := s.Came - (notDue - m.notDue)
		s.Came, m.overcount = max(0, came-m.overcount), max(0, -came)
	}
	m.notDue = notDue
}
