package share

import (
	"cmp"
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/sorted"
)

// turns chooses the next record for a group with priorities, fairness or limits for each key. The
// highest priority comes first. Within it, the lanes take turns if the group is fair. Otherwise the
// lowest offset comes first.
//
// The runs are the source of truth for which records are ready, and turns is only an index of where to look. It is
// notified when records become ready, and drops entries lazily when it finds that they no longer are. It is not
// stored.
type turns struct {
	lanes laneMap
	// offers has records that became ready, and are not listed in starts yet. They stay here until all
	// earlier records are seen.
	offers   spans
	listedTo int64 // starts covers no record at or above this offset
	// starts has a pair (lane, offset) for each range of one lane that may have ready records. The
	// range ends before the first ready record of another lane.
	starts *spill.Set
	// heads has each lane of starts, in the order of their turns (see head), unless it is parked.
	heads  *spill.Set
	rounds [256]int64 // by priority: the round of the last turn

	held   map[uint64]struct{} // see HoldKey
	parked *spill.Set          // (lane, rank) for the lanes that have left heads because their key is held

	found []spill.Pair // reused by listOffers
}

// takesTurns reports whether records may be delivered out of offset order, so that the group needs turns.
func (c *Config) takesTurns() bool { return c.Priorities || c.Fair || c.KeyLimits }

// configureTurns starts with a new index if the lanes or their order have changed. It fills as the
// records are read again.
func (p *Partition) configureTurns(before *Config) {
	if c := &p.cfg; c.Priorities == before.Priorities && c.Fair == before.Fair && c.KeyLimits == before.KeyLimits {
		return
	}
	p.endLaps()
	if p.turns = nil; !p.cfg.takesTurns() {
		return
	}
	p.turns = &turns{lanes: laneMap{spill.NewScatteredSet(p.pages)}, held: map[uint64]struct{}{}}
	p.turns.empty(p.pages)
	if p.unseen.add(p.start, p.end-1); p.cfg.KeyLimits {
		p.running = p.locked()
	}
}

func (t *turns) empty(pages *spill.Store) {
	t.starts, t.heads, t.parked = spill.NewScatteredSet(pages), spill.NewSet(pages), spill.NewSet(pages)
	t.rounds = [256]int64{}
}

// restartTurns forgets whose turn it is.
func (p *Partition) restartTurns() {
	if t := p.turns; t != nil {
		p.endKeyLaps()
		t.empty(p.pages)
		t.offers.add(p.start, t.listedTo-1)
	}
}

func (t *turns) err() error {
	return cmp.Or(t.lanes.ranges.Err(), t.starts.Err(), t.heads.Err(), t.parked.Err())
}

// In a fair group, the rank of a lane is the round of its next turn, followed by the low bits of its
// first offset. So a round goes through the log from front to back. A turn of n records lets the lane
// sit out n-1 rounds. In other groups the rank is the lane's first offset in starts.
const (
	offsetBits = 23
	lastRound  = 1 << (62 - offsetBits)
)

// head is a member of turns.heads: priority (inverted), rank and key, in 2 × 63 bits.
type head spill.Pair

func headOf(l lane, rank int64) head {
	return head{A: int64(^l.priority())<<keyBits | rank>>8, B: rank&0xff<<keyBits | int64(l.key())}
}

func (h head) lane() lane  { return laneOf(uint64(h.B)&(1<<keyBits-1), ^uint8(h.A>>keyBits)) }
func (h head) after() head { return head{A: h.A, B: h.B + 1} }
func (h head) rank() int64 { return h.A&(1<<keyBits-1)<<8 | h.B>>keyBits }

func fairRank(round, offset int64) int64 { return round<<offsetBits | offset&(1<<offsetBits-1) }

// enter puts a lane whose first record is at offset into heads.
func (p *Partition) enter(l lane, offset int64) {
	if p.cfg.Fair {
		if p.inBatches() { // a round of its own puts it behind all lanes that wait
			p.turns.rounds[l.priority()]++
		}
		offset = fairRank(p.turns.rounds[l.priority()]+1, offset)
	}
	p.turns.heads.Add(spill.Pair(headOf(l, offset)))
}

// firstStart returns the lowest offset of a lane in starts.
func (t *turns) firstStart(l lane) (offset int64, ok bool) {
	at, ok := t.starts.From(spill.Pair{A: int64(l)})
	return at.B, ok && at.A == int64(l)
}

// offer notifies turns that the records from first to last have become ready.
func (p *Partition) offer(first, last int64) {
	if p.turns != nil {
		p.turns.offers.add(first, last)
	}
}

// maxOffers is how many ranges may accumulate in turns.offers before they are indexed even without a fetch.
const maxOffers = 4096

// tidyTurns bounds the memory of the offers, and drops a large index at once if no record is ready,
// as after a purge.
func (p *Partition) tidyTurns() {
	t := p.turns
	if sorted.Map(&p.ready).Len() == 0 && t.starts.Len() > maxOffers && t.err() == nil {
		p.endKeyLaps()
		t.empty(p.pages)
	}
	if sorted.Map(&t.offers.lasts).Len() > maxOffers {
		p.listOffers(p.seenBelow())
	}
}

// listOffers moves the offers below the offset seen into starts.
func (p *Partition) listOffers(seen int64) {
	t := p.turns
	if sorted.Map(&t.offers.lasts).Len() == 0 {
		return
	}
	for s, ok := t.offers.within(0, seen-1); ok; s, ok = t.offers.within(0, seen-1) {
		t.offers.remove(s.first, s.last)
		t.listedTo = max(t.listedTo, s.last+1)
		for r, first := p.readyFrom(s.first); r != nil && first <= s.last; r, first = p.readyFrom(first) {
			l, last := t.lanes.at(first)
			if !p.continues(l, first) {
				t.found = append(t.found, spill.Pair{A: int64(l), B: first})
			}
			first = min(last, r.last, s.last) + 1
			if len(t.found) >= 4*maxOffers {
				p.listFound()
			}
		}
	}
	p.listFound()
}

// continues reports whether the record before offset is ready and in the lane l, so that offset extends an existing range.
func (p *Partition) continues(l lane, offset int64) bool {
	if r := p.runs.at(offset - 1); r == nil || !r.ready() {
		return false
	}
	before, _ := p.turns.lanes.at(offset - 1)
	return before == l
}

// listFound adds turns.found to starts. They are sorted first, so that each page is opened once.
func (p *Partition) listFound() {
	t := p.turns
	slices.SortFunc(t.found, spill.Pair.Compare)
	entering := t.found[:0]
	before := lane(-1)
	for _, at := range t.found {
		l := lane(at.A)
		if l == before {
			t.starts.Add(at)
			continue
		}
		before = l
		first, listed := t.firstStart(l)
		switch t.starts.Add(at); {
		case !listed:
			entering = append(entering, at)
		case at.B < first && !p.cfg.Fair && !t.isParked(l):
			t.heads.Remove(spill.Pair(headOf(l, first)))
			entering = append(entering, at)
		}
	}
	slices.SortFunc(entering, func(a, b spill.Pair) int { return cmp.Compare(a.B, b.B) })
	for _, at := range entering {
		p.enter(lane(at.A), at.B)
	}
	t.found = t.found[:0]
}

// readyFrom returns the first record from offset on that can be acquired, and its run. If there is
// none, it returns nil and -1.
func (p *Partition) readyFrom(offset int64) (*run, int64) {
	for p.err == nil {
		r := p.runs.at(offset)
		switch {
		case r != nil && r.ready():
			return r, offset
		case r == nil || r.page == nil || !r.page.ready():
			next := int64(-1)
			sorted.Map(&p.ready).Ascend(offset, func(first int64, _ struct{}) bool {
				next = first
				return false
			})
			if offset = next; next < 0 {
				return nil, -1
			}
		case r.first == offset:
			p.pageIn(r, firstReadyRecord)
		default:
			p.pageIn(r, offset)
		}
	}
	return nil, -1
}

// firstOfLane returns the first ready records of a lane. They are in one run.
func (p *Partition) firstOfLane(l lane) (s span, ok bool) {
	t := p.turns
	for start, ok := t.firstStart(l); ok; start, ok = t.firstStart(l) {
		r, first := p.readyFrom(start)
		recordLane, last := t.lanes.at(first)
		if r == nil || first >= t.listedTo || recordLane != l {
			t.starts.Remove(spill.Pair{A: int64(l), B: start})
			continue
		}
		moved := start < first
		for ok = moved; ok && start <= first; start, ok = t.firstStart(l) {
			t.starts.Remove(spill.Pair{A: int64(l), B: start})
		}
		if moved {
			t.starts.Add(spill.Pair{A: int64(l), B: first})
		}
		return span{first, min(last, r.last, t.listedTo-1)}, true
	}
	return span{}, false
}

// nextTurn returns the lane whose turn it is, and its first ready records. ok is false if no record
// that was seen can be acquired.
func (p *Partition) nextTurn() (h head, s span, ok bool) { return p.turnFrom(head{}) }

// turnFrom is nextTurn for the lanes whose turns are not before from.
func (p *Partition) turnFrom(from head) (h head, s span, ok bool) {
	t, seen := p.turns, p.seenBelow()
	if seen < t.listedTo {
		return head{}, span{}, false
	}
	for {
		p.listOffers(seen)
		at, ok := t.heads.From(spill.Pair(from))
		if !ok {
			return head{}, span{}, false
		}
		h, l := head(at), head(at).lane()
		if p.KeyHeld(l.key()) {
			t.heads.Remove(at)
			t.parked.Add(spill.Pair{A: int64(l), B: h.rank()})
			continue
		}
		s, ready := p.firstOfLane(l)
		switch {
		case !ready:
			t.heads.Remove(at)
			p.endKeyLap(l)
		case p.keyLapIsOver(l, s.first):
			p.endKeyLap(l)
		case p.cfg.Fair || s.first == h.rank():
			return h, s, true
		default:
			t.heads.Remove(at)
			p.enter(l, s.first)
		}
	}
}

// endTurn schedules the next turn of h's lane, after a turn that delivered the given number of records and ended at offset.
func (p *Partition) endTurn(h head, records, offset int64) {
	t, l, round := p.turns, h.lane(), h.rank()>>offsetBits
	if round >= lastRound {
		p.restartTurns()
		return
	}
	t.heads.Remove(spill.Pair(h))
	if p.inBatches() {
		if s, ready := p.firstOfLane(l); ready {
			p.enter(l, s.first)
		}
		return
	}
	round = max(round, t.rounds[l.priority()]) // a key that was held does not make up for the rounds that it has missed
	t.rounds[l.priority()] = round
	if _, listed := t.firstStart(l); listed { // an unlisted lane is added by listFound, so adding it here would give it two turns
		t.heads.Add(spill.Pair(headOf(l, fairRank(round+records, offset))))
	} else {
		p.endKeyLap(l)
	}
}

// NextPriority returns the priority of the records that Acquire would deliver next. ok is false if
// there are none among the records that were seen, or if the group has no priorities.
func (p *Partition) NextPriority() (priority uint8, ok bool) {
	if !p.cfg.Priorities {
		return 0, false
	}
	if h, _, ok := p.nextTurn(); ok {
		return h.lane().priority(), true
	}
	return 0, false
}

// maxTurnsPerFetch is the maximum number of turns into which a fair group divides a fetch. More turns would be
// fairer, but each may need a different record batch, which a Kafka fetch has to send whole.
const maxTurnsPerFetch = 8

// inTurns acquires records in the order of turns, until the next record cannot be read or has a different
// priority. A fetch does not mix priorities, because a member processes its records in offset order, and could
// reach the urgent ones last.
func (a *acquisition) inTurns() {
	p, priority := a.p, uint8(0)
	a.limits.Exact = true
	for a.more() {
		h, s, ok := p.nextTurn()
		if !ok || a.taken > 0 && h.lane().priority() != priority {
			return
		}
		if _, ok := a.readable(s.first); !ok {
			return
		}
		priority = h.lane().priority()
		if !p.cfg.Fair {
			a.takeRead(s, math.MaxInt64)
			continue
		}
		before, last := a.taken, s.first
		most := before + int64(max(1, a.limits.MaxRecords/min(p.turns.heads.Len(), maxTurnsPerFetch)))
		for ok && a.takeRead(s, most-a.taken) > 0 && a.taken < most && a.more() {
			last = s.first
			s, ok = p.firstOfLane(h.lane())
		}
		if a.taken > before {
			p.endTurn(h, a.taken-before, last)
		}
	}
}

// takeRead acquires up to most records from the start of s, if they can be read.
func (a *acquisition) takeRead(s span, most int64) int64 {
	last, ok := a.readable(s.first)
	if !ok {
		return 0
	}
	return a.take(a.p.runs.at(s.first), s.first, s.first+min(most-1, s.last-s.first, last-s.first))
}
