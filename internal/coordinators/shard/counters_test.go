package shard

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol/record"
)

// counters is a small machine that shows how to write one: sums by name. A record has the
// newest sum of its key; a tombstone says that the counter is gone.
type counters struct {
	byName map[string]*counter
	idle   time.Duration // after which a counter goes
}

type counter struct {
	sum     int64
	changed time.Time // while this replica leads
	waiting []waiting
	at      int64 // offset of its record
}

// waiting is a request that is answered when the sum is large enough, or at its deadline.
type waiting struct {
	token machine.Token
	least int64
	until time.Time
}

// full is what others are told of a counter: see Add.
type full struct {
	name string
	sum  int64
}

// fullSum is a sum at which others are told.
const fullSum = 1000

// maxNames bounds what clients can have the machine keep.
const maxNames = 10_000

func newCounters() *counters { return &counters{byName: map[string]*counter{}, idle: time.Hour} }

// Replay takes a committed record.
func (c *counters) Replay(batch *record.Header, r *record.Record) error {
	if r.Value == nil {
		delete(c.byName, string(r.Key))
		return nil
	}
	sum, err := strconv.ParseInt(string(r.Value), 10, 64)
	if err != nil {
		return fmt.Errorf("replay the sum of %q: %w", r.Key, err)
	}
	c.byName[string(r.Key)] = &counter{sum: sum, at: batch.RecordOffset(r)}
	return nil
}

// Activate starts the time of all counters. What was full is told again: nobody knows
// whether the last leader came to it.
func (c *counters) Activate(now time.Time, out *machine.Effects) {
	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		n := c.byName[name]
		n.changed = now
		if n.sum >= fullSum {
			out.Call(full{name, n.sum})
		}
	}
}

// Add adds to a counter, and answers its sum.
func (c *counters) Add(now time.Time, name string, more int64, t machine.Token, out *machine.Effects) {
	n := c.byName[name]
	if n == nil {
		if len(c.byName) >= maxNames {
			out.Answer(t, kerr.PolicyViolation)
			return
		}
		n = &counter{}
		c.byName[name] = n
	}
	n.sum += more
	n.changed, n.at = now, out.Offset+int64(len(out.Records))
	out.Commit(machine.Record{Key: []byte(name), Value: strconv.AppendInt(nil, n.sum, 10)})
	if t != nil {
		out.Answer(t, n.sum)
	}
	n.waiting = slices.DeleteFunc(n.waiting, func(w waiting) bool {
		if n.sum >= w.least {
			out.Answer(w.token, n.sum)
		}
		return n.sum >= w.least
	})
	if n.sum >= fullSum && n.sum-more < fullSum {
		out.Note("a counter is full", "name", name)
		out.Call(full{name, n.sum})
	}
}

// Await answers the sum of a counter that exists when it is large enough, or at the
// deadline.
func (c *counters) Await(until time.Time, name string, least int64, t machine.Token, out *machine.Effects) {
	n := c.byName[name]
	if n == nil || n.sum >= least {
		c.Get(name, t, out)
		return
	}
	n.waiting = append(n.waiting, waiting{t, least, until})
}

// Get answers the sum of a counter.
func (c *counters) Get(name string, t machine.Token, out *machine.Effects) {
	sum := int64(0)
	if n := c.byName[name]; n != nil {
		sum = n.sum
	}
	out.Answer(t, sum)
}

// Tick answers those who have waited long enough, and removes idle counters.
func (c *counters) Tick(now time.Time, out *machine.Effects) {
	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		n := c.byName[name]
		n.waiting = slices.DeleteFunc(n.waiting, func(w waiting) bool {
			if !w.until.After(now) {
				out.Answer(w.token, n.sum)
			}
			return !w.until.After(now)
		})
		if len(n.waiting) == 0 && !n.changed.Add(c.idle).After(now) {
			delete(c.byName, name)
			out.Commit(machine.Record{Key: []byte(name)})
		}
	}
}

// Compact writes all sums anew, and gives up the records before.
func (c *counters) Compact(t machine.Token, out *machine.Effects) {
	out.DropBefore(out.Offset)
	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		c.byName[name].at = out.Offset + int64(len(out.Records))
		out.Commit(machine.Record{Key: []byte(name), Value: strconv.AppendInt(nil, c.byName[name].sum, 10)})
	}
	out.Answer(t, int64(len(out.Records)))
}

// Deadline is when Tick is to be called.
func (c *counters) Deadline() (at time.Time, ok bool) {
	sooner := func(t time.Time) {
		if !ok || t.Before(at) {
			at, ok = t, true
		}
	}
	for _, n := range c.byName {
		for _, w := range n.waiting {
			sooner(w.until)
		}
		if len(n.waiting) == 0 {
			sooner(n.changed.Add(c.idle))
		}
	}
	return at, ok
}

// Delay puts off all that is due.
func (c *counters) Delay(d time.Duration) {
	for _, n := range c.byName {
		n.changed = n.changed.Add(d)
		for i := range n.waiting {
			n.waiting[i].until = n.waiting[i].until.Add(d)
		}
	}
}
