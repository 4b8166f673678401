package limiter

import (
	"time"

	"github.com/fanfold/fanfold/internal/machine"
)

// Limit bounds the work of a queue, or of each key. A zero field is no limit.
type Limit struct {
	Concurrency int64 // jobs that run at a time
	Rate        int64 // jobs that start in any period of the length Per
	Per         time.Duration
}

// On reports whether there is a limit.
func (l Limit) On() bool { return l.Concurrency > 0 || l.Rate > 0 }

// Limits are the limits of a group.
type Limits struct{ Queue, Key Limit }

// WholeQueue stands for the whole queue where the hash of a key is expected.
const WholeQueue uint64 = 0

// On reports whether there is a limit.
func (l *Limits) On() bool { return l.Queue.On() || l.Key.On() }

// Of returns the limit of a key, or of WholeQueue.
func (l *Limits) Of(key uint64) Limit {
	if key == WholeQueue {
		return l.Queue
	}
	return l.Key
}

// Machine is the state of one partition of __share_group_limits. It is not safe for concurrent use.
type Machine struct {
	groups map[string]*group
}

// group is the state of one share group.
type group struct {
	name    string
	holders map[Holder]*holding
	held    map[uint64]total // by key
	starts  [2]window        // of the whole queue, and of keys
	lines   map[uint64][]waiter
	ids     map[[16]byte]*ids // by topic

	refunded map[Holder]refunded
}

// New makes a machine for an empty partition.
func New() *Machine { return &Machine{groups: map[string]*group{}} }

// group returns the state of a group. If it is missing, it is created.
func (m *Machine) group(name string) *group {
	g := m.groups[name]
	if g == nil {
		g = &group{
			name: name, holders: map[Holder]*holding{}, held: map[uint64]total{}, lines: map[uint64][]waiter{}, ids: map[[16]byte]*ids{},
			starts: [2]window{{kind: kindQueueStarts}, {kind: kindKeyStarts}}, refunded: map[Holder]refunded{},
		}
		m.groups[name] = g
	}
	return g
}

// forgetIfEmpty frees a group without state.
func (m *Machine) forgetIfEmpty(g *group) {
	if len(g.holders)+len(g.lines)+len(g.ids)+g.starts[0].len()+g.starts[1].len() == 0 {
		delete(m.groups, g.name)
	}
}

// Groups yields the groups that have a state.
func (m *Machine) Groups(yield func(string) bool) {
	for name := range m.groups {
		if !yield(name) {
			return
		}
	}
}

// Memory returns about how many bytes the starts and ids take.
func (m *Machine) Memory() (bytes int64) {
	const startBytes, idBytes = 64, 48 // with their indexes
	for _, g := range m.groups {
		bytes += int64(g.starts[0].len()+g.starts[1].len()) * startBytes
		for _, s := range g.ids {
			bytes += int64(s.len()) * idBytes
		}
	}
	return bytes
}

// Chores is what Sweep cannot do without other nodes.
type Chores struct {
	// Silent lists the leaders that hold slots and have not asked for a while. Their partitions may
	// have a new leader, which must report, or may be gone (Release).
	Silent []Holder
	// OldIDs lists the topics with ids that Forget would remove.
	OldIDs [][16]byte
}

// silentAfter is how long after its last request a leader is listed in Chores.Silent.
const silentAfter = 3 * time.Second

// Sweep removes what has expired from the state of a group, and answers with Chores. It should be
// called every few seconds, with the group's current limits and window of deduplication.
func (m *Machine) Sweep(now time.Time, t machine.Token, name string, l Limits, windowOf func(topic [16]byte) time.Duration, out *machine.Effects) {
	g, ms := m.group(name), now.UnixMilli()
	defer m.forgetIfEmpty(g)
	g.expire(ms, &l, out)
	for key := range g.lines {
		g.line(ms, key)
	}
	var c Chores
	for who, h := range g.holders {
		if h.ends == 0 && ms-h.asked > silentAfter.Milliseconds() {
			c.Silent = append(c.Silent, who)
		}
	}
	for topic, s := range g.ids {
		if s.hasOld(now, windowOf(topic)) {
			c.OldIDs = append(c.OldIDs, topic)
		}
	}
	out.Answer(t, c)
}

// Activate does nothing. Like Tick, Deadline and Delay it is only there for the interface, because
// requests and Sweep remove what has expired.
func (m *Machine) Activate(time.Time, *machine.Effects) {}

// Tick does nothing.
func (m *Machine) Tick(time.Time, *machine.Effects) {}

// Deadline returns false, because nothing is ever due.
func (m *Machine) Deadline() (time.Time, bool) { return time.Time{}, false }

// Delay does nothing.
func (m *Machine) Delay(time.Duration) {}
