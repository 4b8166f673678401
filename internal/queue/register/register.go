package register

import (
	"cmp"
	"hash/fnv"
	"net/netip"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/pauseclock"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Queue is a share group on a topic.
type Queue = sharehub.Queue

// Worker is a worker of a queue.
type Worker = queuewire.Worker

const (
	// Lately is how long a worker that polls is listed after its last call. It is longer than a long poll.
	Lately = time.Minute
	// maxCallers is how many callers of one queue a node lists, and maxAllCallers how many of all queues.
	maxCallers    = 2000
	maxAllCallers = 50_000
	// maxName is how many characters of a worker's name are kept.
	maxName = 100
)

// Register is one node's part of the register. It is safe for concurrent use.
type Register struct {
	clock *pauseclock.Clock
	began time.Time

	mu struct {
		sync.Mutex
		queues  map[Queue]*workers
		callers int
	}
}

// workers are those of one queue.
type workers struct {
	members map[*Worker]struct{}
	callers map[Caller]*calls
	waiting int       // open takes, also of callers that are not listed
	used    time.Time // by the clock without stalls

	openWaits  map[*Wait]struct{}
	endedWaits queuewire.Waits
}

// Caller is a worker without a connection. Calls with the same key count as one worker.
type Caller struct {
	Protocol, User, Name string
	Address              netip.Addr
	// ID is the result of HashID, or 0 if the worker sends no id.
	ID uint64
	// GivenName and Host are what the worker says about itself. Only takes have them.
	GivenName, Host string
}

// HashID reduces a worker id of any length to a number. It returns 0 only for an empty id.
func HashID(id string) uint64 {
	if id == "" {
		return 0
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(id)) // never fails
	return max(1, h.Sum64())
}

// key returns the fields that identify the caller. An id replaces the address, which can vary behind proxies.
func (c Caller) key() Caller {
	if c.ID != 0 {
		return Caller{Protocol: c.Protocol, User: c.User, ID: c.ID}
	}
	return Caller{Protocol: c.Protocol, User: c.User, Name: c.Name, Address: c.Address}
}

// Mark returns the mark for the caller's leases. It is the same on all nodes.
func (c Caller) Mark() lease.Mark {
	c = c.key()
	var room [256]byte
	b := append(append(append(c.Address.AppendTo(room[:0]), c.Protocol...), c.User...), 0)
	h := fnv.New64a()
	_, _ = h.Write(append(b, c.Name...)) // never fails
	return lease.NewMark(h.Sum64() ^ c.ID)
}

// calls is what a node knows of a Caller.
type calls struct {
	first, last time.Time
	holdsUntil  time.Time // at the latest, as far as this node knows
	most        int
	waiting     int

	who Caller
}

// newCalls copies the caller's texts, because they may be parts of a request.
func newCalls(c Caller, now time.Time) *calls {
	who := Caller{Protocol: c.Protocol, User: strings.Clone(c.User), Name: strings.Clone(c.Name), Address: c.Address, ID: c.ID}
	return &calls{first: now, who: who}
}

// noteTake records what a take says about its worker.
func (k *calls) noteTake(c Caller, most int) {
	if k.most == 0 {
		k.who.GivenName = strings.Clone(c.GivenName)
		k.who.Host = strings.Clone(c.Host)
	} else if c.ID == 0 && c.GivenName != k.who.GivenName {
		k.who.GivenName = "" // several programs share this entry, so no name fits all of its jobs
	}
	k.most = most
}

// New returns a Register without workers.
func New(clock *pauseclock.Clock) *Register {
	r := &Register{clock: clock, began: clock.Now()}
	r.mu.queues = map[Queue]*workers{}
	return r
}

// CleanName returns a client's name for itself as one short line of text.
func CleanName(name string) string {
	left := maxName
	return strings.Map(func(c rune) rune {
		switch left--; {
		case left < 0:
			return -1
		case !unicode.IsPrint(c):
			return unicode.ReplacementChar
		}
		return c
	}, name)
}

// use notes that a queue is used, and returns its workers. The caller holds mu.
func (r *Register) use(q Queue) *workers {
	w := r.workersOf(q)
	w.used = r.clock.Now()
	return w
}

// workersOf returns the workers of a queue, and adds the queue if it is new. The caller holds mu.
func (r *Register) workersOf(q Queue) *workers {
	w := r.mu.queues[q]
	if w == nil {
		w = &workers{members: map[*Worker]struct{}{}, callers: map[Caller]*calls{}, openWaits: map[*Wait]struct{}{}, used: r.began}
		r.mu.queues[Queue{Group: strings.Clone(q.Group), Topic: q.Topic}] = w
	}
	return w
}

// Join adds a member of the queue's group. Its ID is its member id.
func (r *Register) Join(q Queue, member Worker) (leave func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.use(q).members[&member] = struct{}{}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.use(q).members, &member)
	}
}

// Visit is a call that is under way.
type Visit struct {
	register *Register
	queue    Queue
	calls    *calls // nil: there are too many callers
	waits    int
}

// Begin notes a call. most is how many jobs it asks for, or 0 if it settles some.
func (r *Register) Begin(q Queue, c Caller, most int) Visit {
	r.mu.Lock()
	defer r.mu.Unlock()
	w, now := r.use(q), time.Now()
	v := Visit{r, q, w.callers[c.key()], min(most, 1)}
	if v.calls == nil && len(w.callers) < maxCallers && r.mu.callers < maxAllCallers {
		v.calls = newCalls(c, now)
		w.callers[v.calls.who.key()] = v.calls
		r.mu.callers++
	}
	if w.waiting += v.waits; v.calls != nil {
		v.calls.last = now
		if most > 0 {
			v.calls.noteTake(c, most)
		}
		v.calls.waiting += v.waits
	}
	return v
}

// End ends a call, after which its caller may hold jobs for some time.
func (v Visit) End(holds time.Duration) {
	v.register.mu.Lock()
	defer v.register.mu.Unlock()
	if v.register.use(v.queue).waiting -= v.waits; v.calls == nil {
		return
	}
	v.calls.waiting -= v.waits
	if v.calls.last = time.Now(); v.calls.last.Add(holds).After(v.calls.holdsUntil) {
		v.calls.holdsUntil = v.calls.last.Add(holds)
	}
}

// InUse is the idle time of a queue that has a worker now. It is less than all others.
const InUse = time.Duration(-1)

// Idle returns for how long no member or caller has used a queue on this node, or InUse.
func (r *Register) Idle(q Queue) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	used := r.began // an earlier process may have had workers
	if w := r.mu.queues[q]; w != nil {
		if len(w.members)+w.waiting > 0 {
			return InUse
		}
		used = w.used
	}
	return max(0, r.clock.Now().Sub(used))
}

// Report returns the members and callers of a queue on this node.
func (r *Register) Report(q Queue, wall *clock.Clock) (report Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.mu.queues[q]
	if w == nil {
		return report
	}
	report.Waits = w.waits(r.clock.Now())
	for member := range w.members {
		report.Workers = append(report.Workers, *member)
	}
	for _, calls := range w.callers {
		c := calls.who
		worker := Worker{
			ID: c.Mark().String(), Protocol: c.Protocol, User: c.User, Address: "the broker",
			Name: cmp.Or(c.GivenName, c.Name), Host: c.Host, Identified: c.ID != 0,
			Prefetch: calls.most, Since: wall.At(calls.first).UnixMilli(), LastSeen: wall.At(calls.last).UnixMilli(), Waiting: calls.waiting,
		}
		if c.Address.IsValid() {
			worker.Address = c.Address.String()
		}
		if calls.waiting > 0 || time.Since(calls.last) < Lately {
			report.Workers = append(report.Workers, worker)
		} else {
			report.Earlier = append(report.Earlier, worker)
		}
	}
	return report
}

// Sweep forgets callers that can hold no jobs any more, and queues that are deleted. exists must not block.
func (r *Register) Sweep(exists func(Queue) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	long := time.Now().Add(-Lately)
	for q, w := range r.mu.queues {
		deleted := !exists(q)
		for c, calls := range w.callers {
			if calls.waiting == 0 && calls.last.Before(long) && (deleted || calls.holdsUntil.Before(long)) {
				delete(w.callers, c)
				r.mu.callers--
			}
		}
		if deleted && len(w.members)+len(w.callers)+w.waiting == 0 {
			delete(r.mu.queues, q)
		}
	}
}
