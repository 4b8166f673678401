package sharehub

import (
	"container/list"
	"sync"
	"time"
)

// Wait is a fetch that waits for records of several partitions. It is used once.
type Wait struct {
	fetch  Fetch
	wake   func() // called when the wait is over; it must not block
	places []place
	began  time.Time

	mu struct {
		sync.Mutex
		over  bool
		by    *Partition // the partition that ended the wait; nil: End did
		taken Taken
		err   error
	}
}

// place is the place of a Wait in the line of a partition.
type place struct {
	p *Partition
	e *list.Element // guarded by p.mu
}

// NewWait makes a wait for records of the partitions that Enter adds. wake is called once if a
// partition ends the wait, with records or an error.
func NewWait(f Fetch, wake func()) *Wait {
	f.waiting = true
	return &Wait{fetch: f, wake: wake, began: time.Now()}
}

// Enter puts the wait in a partition's line, and reports whether it is the first there.
func (w *Wait) Enter(p *Partition) (first bool) {
	p.mu.Lock()
	defer p.unlock()
	if err := p.usable(); err != nil && err != errLoading {
		if w.end(p, Taken{}, err) {
			p.mu.calls = append(p.mu.calls, w.wake)
		}
		return false
	}
	if p.mu.config.Paced && w.fetch.Pace != nil && w.fetch.Allowance <= 0 {
		return false // the member may take no records, and would block the fetches behind it
	}
	w.places = append(w.places, place{p, p.mu.line.PushBack(w)})
	p.watchLog()
	return p.mu.line.Len() == 1
}

// End ends the wait and removes it from all lines. If a partition has ended it before, End returns
// that partition and its result.
func (w *Wait) End() (by *Partition, taken Taken, err error) {
	w.end(nil, Taken{}, nil)
	for _, at := range w.places {
		at.p.mu.Lock()
		at.p.leaveLine(at.e)
		at.p.unlock()
	}
	return w.mu.by, w.mu.taken, w.mu.err // they no longer change
}

// end ends the wait, and reports whether it was still going on.
func (w *Wait) end(by *Partition, taken Taken, err error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.over {
		return false
	}
	w.mu.over, w.mu.by, w.mu.taken, w.mu.err = true, by, taken, err
	return true
}

// leaveLine removes an element from the line. The caller holds mu.
func (p *Partition) leaveLine(e *list.Element) {
	if p.mu.gone != nil {
		return
	}
	waiting := p.mu.line.Len()
	w := p.mu.line.Remove(e).(*Wait) // does nothing if it was removed already
	if p.mu.line.Len() < waiting {
		p.mu.flow.addWait(p.hub.now(), w)
	}
	p.watchLog()
}

// watchLog has the log call Advanced for as long as fetches or takes wait, or the group follows the
// log. The caller holds mu.
func (p *Partition) watchLog() {
	watch := p.mu.gone == nil && (p.mu.line.Len() > 0 || p.mu.announcement.over != nil || p.mu.config.FollowsLog() || p.mu.config.Dedup.Window > 0)
	switch {
	case watch == p.mu.watching:
	case watch:
		p.log.Watch(p, p.log.HighWatermark())
	default:
		p.log.Unwatch(p)
	}
	p.mu.watching = watch
}

// serve gives available records to the waiting fetches, oldest first. The caller holds mu.
func (p *Partition) serve() {
	for e := p.mu.line.Front(); e != nil; e = p.mu.line.Front() {
		w := e.Value.(*Wait)
		w.mu.Lock()
		if !w.mu.over {
			taken, err := p.take(p.hub.now(), &w.fetch)
			if err == nil && len(taken.Deliveries) == 0 && taken.ready == 0 {
				w.mu.Unlock()
				return
			}
			w.mu.over, w.mu.by, w.mu.taken, w.mu.err = true, p, taken, err
			p.mu.calls = append(p.mu.calls, w.wake)
		}
		w.mu.Unlock()
		p.leaveLine(e)
	}
}
