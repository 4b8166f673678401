package limiter

import (
	"slices"
	"time"
)

// waiter is a leader that has got no permit. It keeps its place in the line of a key as long as it
// asks again in time. Lines are not stored. Times are Unix milliseconds.
type waiter struct {
	Holder
	want                permits
	since, asked, until int64
}

const (
	// A leader that waits for another one asks again after an eighth of the time that it has waited,
	// within these bounds.
	shortestWait, longestWait = 5 * time.Millisecond, 200 * time.Millisecond
	// placeKept is how long after that a leader keeps its place.
	placeKept = 100 * time.Millisecond
	// maxLines bounds the number of keys with a line. Most keys are in one partition, and need none.
	maxLines = 10_000
)

// line returns the line of a key, without the leaders that have stopped asking. If the clock was
// set back, they all lose their places.
func (g *group) line(now int64, key uint64) []waiter {
	line := slices.DeleteFunc(g.lines[key], func(w waiter) bool { return w.until < now || w.asked > now })
	g.setLine(key, line)
	return line
}

func (g *group) setLine(key uint64, line []waiter) {
	if delete(g.lines, key); len(line) > 0 && (key == WholeQueue || len(g.lines) < maxLines) {
		g.lines[key] = line
	}
}

func (g *group) permitsOf(who Holder, key uint64) permits {
	if h := g.holders[who]; h != nil {
		return h.permits[key]
	}
	return permits{}
}

// leave takes a leader out of the line of a key.
func (g *group) leave(who Holder, key uint64) {
	g.setLine(key, slices.DeleteFunc(g.lines[key], func(w waiter) bool { return w.Holder == who }))
}

// grant decides on one Use. g.held does not include the leader that asks.
func (g *group) grant(now int64, who Holder, u *Use, l Limit) Grant {
	line := g.line(now, u.Key)
	place := slices.IndexFunc(line, func(w waiter) bool { return w.Holder == who })
	me, ahead := waiter{Holder: who, since: now}, line
	if place >= 0 {
		me, ahead = line[place], line[:place]
	}
	used, next := g.starts[min(u.Key, 1)].used(u.Key, l)
	free, leaders := permits{l.Concurrency - g.held[u.Key].slots, l.Rate - g.held[u.Key].starts - used}, g.held[u.Key].leaders+1
	for _, w := range line {
		if w.Holder != who && g.permitsOf(w.Holder, u.Key) == (permits{}) {
			leaders++
		}
	}
	for _, w := range ahead { // each is left an equal share, if it wants that much
		free.slots -= max(0, min(w.want.slots, max(1, l.Concurrency/leaders))-g.permitsOf(w.Holder, u.Key).slots)
		// A leader that was told to wait for the next expiry would leave a refunded start unused until then.
		if w.until <= now+(longestWait+placeKept).Milliseconds() {
			free.starts -= min(w.want.starts, max(1, l.Rate/leaders))
		}
	}
	grant := Grant{
		Slots:  max(0, min(max(u.Slots, u.WantSlots), free.slots)),
		Starts: max(0, min(max(u.Starts, u.WantStarts), free.starts)),
	}
	noSlot, noStart := l.Concurrency > 0 && grant.Slots <= u.Running, l.Rate > 0 && grant.Starts == 0
	if noSlot || noStart { // one kind of permit is of no use without the other
		grant.Slots, grant.Starts = min(grant.Slots, u.Slots), min(grant.Starts, u.Starts)
	}
	if !u.Waits || !noSlot && !noStart {
		if u.Waits {
			g.leave(who, u.Key)
		}
		return grant
	}
	grant.Wait, grant.Rate = min(max(time.Duration(now-me.since)*time.Millisecond/8, shortestWait), longestWait), noStart
	if len(ahead) == 0 && now-me.since < time.Second.Milliseconds() {
		grant.Wait = shortestWait // its turn is next, and jobs may be short
	}
	if l.Rate > 0 && used >= l.Rate {
		grant.Wait = time.Duration(max(1, next-now)) * time.Millisecond
	}
	me.want, me.asked, me.until = permits{u.WantSlots, u.WantStarts}, now, now+(grant.Wait+placeKept).Milliseconds()
	if place >= 0 {
		line[place] = me
	} else {
		g.setLine(u.Key, append(line, me))
	}
	return grant
}
