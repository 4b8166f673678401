package simnet

import (
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Block stops everything that goes from one host to another. The other direction still
// works, because it is another link.
func (n *Network) Block(from, to *Host) { n.change(from, to, func(l *link) { l.blocked = true }) }

// Slow adds to the delay of a link; zero ends it.
func (n *Network) Slow(from, to *Host, extra time.Duration) {
	n.change(from, to, func(l *link) { l.extra = extra })
}

// Limit sets the bytes a second of each connection on a link; zero ends that.
func (n *Network) Limit(from, to *Host, speed int) {
	n.change(from, to, func(l *link) { l.speed = speed })
}

// Heal opens a link again. What waited arrives after the time of a retransmission.
func (n *Network) Heal(from, to *Host) { n.change(from, to, func(l *link) { l.blocked = false }) }

// HealAll ends all effects of Block, Slow, Limit, Freeze and Pause.
func (n *Network) HealAll() {
	n.mu.Lock()
	var frozen []*Host
	for _, h := range n.mu.hosts {
		if h.frozen {
			frozen = append(frozen, h)
		}
	}
	n.mu.Unlock()
	for _, h := range frozen {
		n.Thaw(h)
	}
	n.mu.Lock()
	var routes []route
	for r, l := range n.mu.links {
		if *l != (link{}) {
			routes = append(routes, r)
		}
	}
	n.mu.Unlock()
	for _, r := range routes {
		n.changeRoute(r, func(l *link) { *l = link{} })
	}
}

func (n *Network) change(from, to *Host, f func(*link)) { n.changeRoute(route{from.ip, to.ip}, f) }

// longestRetransmission is the longest wait between two tries of a sender. Real senders
// wait about as long after a second of silence.
const longestRetransmission = 400 * time.Millisecond

func (n *Network) changeRoute(r route, f func(*link)) {
	n.mu.Lock()
	f(n.link(r))
	l := n.state(r)
	for _, c := range n.mu.order {
		if _, open := n.mu.conns[c]; !open {
			continue
		}
		halves := []*half{c.out}
		if _, open := n.mu.conns[c.peer]; !open {
			halves = append(halves, c.in) // bytes that the other end wrote before it closed
		}
		for _, h := range halves {
			if h.route == r {
				h.setLink(l, time.Duration(n.mu.rng.Int64N(int64(longestRetransmission))))
			}
		}
	}
	n.mu.Unlock()
	n.resetStale()
}

// resetStale resets connections to hosts that had lost their power and can be reached
// again, because these hosts no longer know them.
func (n *Network) resetStale() {
	n.mu.Lock()
	var stale []*conn
	for _, c := range n.mu.order {
		_, open := n.mu.conns[c]
		if !open || c.peer.host.dark || n.state(c.out.route).blocked || n.state(c.in.route).blocked {
			continue
		}
		if c.out.isDead() {
			stale = append(stale, c)
		}
	}
	n.mu.Unlock()
	for _, c := range stale {
		c.reset(0)
	}
}

func (h *half) isDead() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dead
}

// Freeze stops everything to and from a host until Thaw. What was sent meanwhile arrives
// then.
func (n *Network) Freeze(h *Host) { n.freeze(h, true) }

// Pause is a Freeze of a machine whose clock stands still too, such as a virtual machine
// that is moved or a laptop that is closed.
func (n *Network) Pause(h *Host) {
	h.stood.Store(&standstill{began: h.Now()})
	n.Freeze(h)
}

// clockSet is how long after a pause a clock is corrected.
const clockSet = time.Second

// Thaw ends Freeze and Pause. If the clock stood still, it goes on from its old time. So
// for a second nothing on that machine can tell that it was paused.
func (n *Network) Thaw(h *Host) {
	if s := h.stood.Load(); s != nil && s.ended.IsZero() {
		h.stood.Store(&standstill{s.began, time.Now()})
	}
	n.freeze(h, false)
}

// standstill is a time during which a clock stood still.
type standstill struct {
	began time.Time // by that clock
	ended time.Time // zero: it still stands
}

// Now returns what the host's clock shows.
func (h *Host) Now() time.Time {
	s, now := h.stood.Load(), time.Now()
	switch {
	case s == nil:
		return now
	case s.ended.IsZero():
		return s.began
	}
	if since := now.Sub(s.ended); since < clockSet {
		return s.began.Add(since)
	}
	return now
}

func (n *Network) freeze(h *Host, frozen bool) {
	n.mu.Lock()
	h.frozen = frozen
	routes := map[route]bool{}
	var changed []route
	for _, c := range n.mu.order {
		if r := c.out.route; (r.from == h.ip || r.to == h.ip) && !routes[r] {
			routes[r] = true
			changed = append(changed, r)
		}
	}
	n.mu.Unlock()
	for _, r := range changed {
		n.changeRoute(r, func(*link) {})
	}
}

// Cut resets connections between two hosts, each with a chance of one in oneIn. It returns
// how many.
func (n *Network) Cut(a, b *Host, oneIn int) int {
	return n.cut(oneIn, func(x, y *Host) bool { return x == a && y == b || x == b && y == a })
}

// CutHost does the same for the connections between a host and all others.
func (n *Network) CutHost(h *Host, oneIn int) int {
	return n.cut(oneIn, func(x, y *Host) bool { return x == h || y == h })
}

func (n *Network) cut(oneIn int, between func(x, y *Host) bool) int {
	n.mu.Lock()
	var cut []*conn
	var shares []int
	for _, c := range n.mu.order {
		if _, open := n.mu.conns[c]; !open || !c.dialed {
			continue
		}
		if between(c.host, c.peer.host) && n.mu.rng.IntN(max(oneIn, 1)) == 0 {
			cut, shares = append(cut, c), append(shares, n.mu.rng.IntN(257))
		}
	}
	n.mu.Unlock()
	for i, c := range cut {
		c.reset(shares[i])
	}
	return len(cut)
}

// Stop ends a host's process. Its listeners and connections are gone, connections from
// others are reset, and new ones are refused. With power, the whole machine is off: others
// hear nothing until Start.
func (h *Host) Stop(power bool) {
	h.net.mu.Lock()
	h.down, h.dark = true, power
	listeners := h.listeners
	h.listeners = map[int]*listener{}
	var resets, silent []*conn
	for _, c := range h.net.mu.order {
		if _, open := h.net.mu.conns[c]; !open || c.host != h {
			continue
		}
		if power || h.net.state(c.out.route).blocked {
			silent = append(silent, c)
		} else {
			resets = append(resets, c)
		}
	}
	h.net.mu.Unlock()
	for _, c := range resets {
		c.reset(0)
	}
	for _, c := range silent {
		c.goDark()
	}
	for _, l := range listeners {
		_ = l.Close() // always nil
	}
}

// goDark ends this end, and leaves the other one waiting.
func (c *conn) goDark() {
	gone := os.NewSyscallError("read", syscall.ECONNABORTED)
	c.in.die(func(h *half) { h.readErr, h.readGone = gone, true })
	c.out.die(func(h *half) { h.writeErr = gone })
}

// die drops everything that is on its way and everything that still comes.
func (h *half) die(end func(*half)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dead = true
	h.queue, h.bytes = nil, 0
	end(h)
	h.cond.Broadcast()
}

// Start undoes Stop. After a loss of power, connections from before are reset now.
func (h *Host) Start() {
	h.stood.Store(nil)
	h.net.mu.Lock()
	h.down, h.dark = false, false
	h.net.mu.Unlock()
	h.net.resetStale()
}

// keptStream is what a dialer had sent over a connection that is closed.
type keptStream struct {
	from *Host
	to   string
	data []byte
}

// streamsKept is the largest number of kept streams.
const streamsKept = 32

// Replay opens a new connection to the port, and sends what a closed one had sent, or the
// beginning of it. It reports whether there was one.
func (n *Network) Replay(port string) bool {
	n.mu.Lock()
	kept := slices.DeleteFunc(slices.Clone(n.mu.kept), func(s keptStream) bool { return !strings.HasSuffix(s.to, ":"+port) })
	if len(kept) == 0 {
		n.mu.Unlock()
		return false
	}
	s := kept[n.mu.rng.IntN(len(kept))]
	length := len(s.data)
	if n.mu.rng.IntN(2) == 0 {
		length = n.mu.rng.IntN(length + 1)
	}
	n.mu.Unlock()
	n.replays.Go(func() { s.send(length) })
	return true
}

// replayLasts is how long a replayed connection stays open.
const replayLasts = 2 * time.Second

func (s keptStream) send(length int) {
	ctx, cancel := context.WithTimeout(context.Background(), replayLasts)
	defer cancel()
	c, err := s.from.Dial(ctx, s.to)
	if err != nil {
		return // a fault like any other
	}
	defer c.Close()
	deadline, _ := ctx.Deadline()
	_ = c.SetDeadline(deadline)
	if _, err := c.Write(s.data[:length]); err != nil {
		return
	}
	discard(c)
}

func discard(c net.Conn) {
	buf := make([]byte, 4096)
	for {
		if _, err := c.Read(buf); err != nil {
			return
		}
	}
}
