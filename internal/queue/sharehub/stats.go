package sharehub

import (
	"hash/fnv"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Queue names a share group on a topic.
type Queue struct {
	Group string
	Topic [16]byte
}

// counters counts a queue's deliveries on this node. The hub owns them, so that they survive when a
// partition is discarded.
type counters struct {
	sync.Mutex
	share.Counters
	leased atomic.Int64 // when a lease last asked for jobs, in Unix milliseconds
	used   time.Time    // when the queue last had a partition here, if it has none now; guarded by Hub.mu
}

// Stats describes a queue in those of its partitions that this node leads.
type Stats struct {
	queuewire.Counts                // Oldest is the minimum over the partitions
	share.Counters                  // since the node was started
	Partitions       map[int32]bool // the ones that are led here
	Renewed          int64          // locked records whose locks were extended. Only StatsOf fills it
	// Busy has a hash of the id of each member that has records. Only StatsOf fills it.
	Busy map[uint64]bool
	// Leases is how many of these members are leases. Leasing says that one has asked for jobs lately.
	Leases  int
	Leasing bool
	// Takes has the member name of each of these leases that belongs to a take.
	Takes []string
	// Gateways has the hash of each of these leases that stands for AMQP's consumers. Serving lacks their jobs.
	Gateways []uint64
	Serving  share.Serving
	// Newest has the outcomes of the queue's last jobs in these partitions. Only StatsOf fills it.
	Newest struct{ Finished, Retrying int64 }
	// Flows covers the time since the previous call of StatsOf, for the partitions in which jobs or
	// fetches have waited. Only StatsOf fills it.
	Flows []share.Flow
	// Spared has the partitions in which an unfinished job keeps finished ones on disk. StatsOf does not fill it.
	Spared map[int32]Spared
}

// leasingFor is how long a take shows that there is a worker. It is longer than a long poll.
const leasingFor = 45 * time.Second

// countersOf returns the counters of a queue. The caller holds mu.
func (h *Hub) countersOf(k share.Key) *counters {
	q := Queue{k.Group, k.Topic}
	c := h.mu.counters[q]
	if c == nil {
		if h.now().Sub(h.mu.retiredAt) > time.Second {
			h.retireCounters()
		}
		if len(h.mu.counters) >= h.cfg.MaxPartitions {
			return &counters{} // too many queues: these counters are not reported
		}
		c = &counters{}
		h.mu.counters[q] = c
	}
	return c
}

// countersKept is how long a queue's counters stay after its last partition has left this node.
const countersKept = time.Hour

// retireCounters forgets the counters of queues that are gone. The caller holds mu.
func (h *Hub) retireCounters() {
	h.mu.retiredAt = h.now()
	for q, c := range h.mu.counters {
		if slices.ContainsFunc(h.mu.byGroup[q.Group], func(k share.Key) bool { return k.Topic == q.Topic }) {
			continue
		}
		if h.cfg.QueueDeleted != nil && h.cfg.QueueDeleted(q) || h.now().Sub(c.used) > countersKept {
			c.Lock()
			h.mu.retired.Add(&c.Counters)
			c.Unlock()
			delete(h.mu.counters, q)
		}
	}
}

// Stats returns the stats of all queues on this node. If ages is true, it also fills Oldest, which
// costs a read of each log in which the start offset has moved.
// gone is the sum of the counters of the queues that it has no longer. With that, a sum of all never falls.
func (h *Hub) Stats(ages bool) (all map[Queue]*Stats, gone share.Counters) { return h.stats(ages, nil) }

// StatsOf is like Stats for some queues, and also finds out which members are busy. Each call
// starts a new period for Stats.Flows, so only a group's adviser may call it.
func (h *Hub) StatsOf(ages bool, wanted func(Queue) bool) map[Queue]*Stats {
	all, _ := h.stats(ages, wanted)
	return all
}

func (h *Hub) stats(ages bool, wanted func(Queue) bool) (map[Queue]*Stats, share.Counters) {
	h.mu.Lock()
	h.retireCounters()
	partitions, gone := h.all(), h.mu.retired
	all := make(map[Queue]*Stats, len(h.mu.counters))
	for q, c := range h.mu.counters {
		s := &Stats{Partitions: map[int32]bool{}}
		if wanted != nil {
			if !wanted(q) {
				continue
			}
			s.Busy = map[uint64]bool{}
		} else {
			s.Spared = map[int32]Spared{}
		}
		c.Lock()
		s.Counters = c.Counters
		c.Unlock()
		s.Leasing = h.Wall().Sub(time.UnixMilli(c.leased.Load())).Abs() < leasingFor
		all[q] = s
	}
	h.mu.Unlock()
	for _, p := range partitions {
		s := all[Queue{p.key.Group, p.key.Topic}]
		if s == nil {
			continue
		}
		counts, start, ok := p.stats(s)
		if !ok {
			continue
		}
		s.Partitions[p.key.Partition] = true
		if ages && start < p.log.HighWatermark() {
			counts.Oldest = p.timeOfStart(start)
		}
		s.Include(&counts)
	}
	return all, gone
}

// recordTime is the timestamp of the record at an offset.
type recordTime struct {
	offset int64
	at     time.Time
}

// timeOfStart returns the timestamp at the start offset. It remembers it, so that a queue whose
// records only wait needs no open file.
func (p *Partition) timeOfStart(start int64) time.Time {
	if known := p.startTime.Load(); known != nil && known.offset == start {
		return known.at
	}
	at := timeAt(p.log, start)
	if !at.IsZero() {
		p.startTime.Store(&recordTime{start, at})
	}
	return at
}

// collectCounters adds what the state machine has counted to the partition's totals. The caller holds mu.
func (p *Partition) collectCounters() {
	c := p.mu.share.TakeCounters()
	if c == (share.Counters{}) {
		return
	}
	p.mu.removed.add(&c)
	p.mu.flow.add(&c)
	if c.Died > 0 {
		p.lastDeath.Store(new(time.Now()))
	}
	p.counters.Lock()
	p.counters.Add(&c)
	p.counters.Unlock()
}

// stats returns the partition's counts and start offset, and adds what workers hold to s.
func (p *Partition) stats(s *Stats) (c queuewire.Counts, start int64, ok bool) {
	newest := int64(share.NewestJobs)
	if p.hub.cfg.Partitions != nil {
		newest = 1 + share.NewestJobs/int64(max(1, p.hub.cfg.Partitions(p.key.Topic)))
	}
	p.mu.Lock()
	defer p.unlock()
	if p.usable() != nil {
		return c, 0, false
	}
	p.mu.share.LogStarts(p.log.LogStartOffset()) // retention may have deleted records since the last fetch
	p.mu.share.Tick(p.hub.now())
	if first, _, _ := p.mu.share.NextUnseen(); !isRemote(p.log, first) { // metrics cause no download
		p.readAhead(plainAhead)
	}
	c = p.counts()
	c.Unread, c.Limited = p.unread(), p.limited(c.Ready)
	c.Priority, _ = p.mu.share.NextPriority()
	if s.Spared != nil {
		if c.SparedBytes = p.spared(); c.SparedBytes > 0 {
			s.Spared[p.key.Partition] = Spared{Offset: p.mu.share.Start(), Bytes: c.SparedBytes}
		}
	}
	if s.Busy != nil {
		if flow := p.takeFlow(c.Ready, c.Unread); flow.Ready > 0 || flow.AtLimit || flow.AtLockLimit || flow.FetchSeconds > 0 {
			s.Flows = append(s.Flows, flow)
		}
		s.Renewed += p.mu.share.Renewed()
		s.Serving.Add(p.mu.share.Serving())
		finished, retrying := p.mu.share.Newest(newest)
		s.Newest.Finished += finished
		s.Newest.Retrying += retrying
		for member := range p.mu.share.Owners {
			h := fnv.New64a()
			_, _ = h.Write([]byte(member)) // never fails
			s.Busy[h.Sum64()] = true
			kind := share.KindOf(member)
			if kind != share.Member {
				s.Leases++
			}
			if kind == share.Take {
				s.Takes = append(s.Takes, member)
			}
			if kind == share.Gateway {
				s.Gateways = append(s.Gateways, h.Sum64())
			}
		}
	}
	return c, p.mu.share.Start(), true
}

// Age returns the age of the oldest record that is not finished.
func (s *Stats) Age(now time.Time) time.Duration {
	if s.Oldest.IsZero() {
		return 0
	}
	return max(0, now.Sub(s.Oldest))
}
