package replication

import (
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// throttleBurst says for how long an unused part of the rate can still be used.
	throttleBurst = 100 * time.Millisecond

	// pacePause is how often a replica that waits looks whether it may go on.
	pacePause = throttleBurst / 2

	// maxCredit limits what a replica saves up while it takes nothing, as when its node is down.
	// It is also the head start of one that was overtaken.
	maxCredit = 256 << 20

	// restShare is the part of the rate that other copies keep while urgent ones are waiting. It is not zero, because
	// their requests would time out.
	restShare = 1.0 / 8
)

// limiter hands out the bytes that replicas may copy.
type limiter interface {
	// take returns how many of n bytes may be copied now. It does not block.
	take(n int64, urgent bool) int64
}

// throttle is a rate in bytes a second that all replicas of a node share.
type throttle struct {
	mu struct {
		sync.Mutex
		rate  int64     // bytes a second; 0: no limit
		bytes float64   // that could be taken at the time at
		rest  float64   // the same for copies that are not urgent, while urgent ones are waiting
		at    time.Time // of the last take
		short time.Time // when an urgent copy last got less than it asked for
	}
}

func newThrottle(rate int64) *throttle {
	t := &throttle{}
	t.set(rate)
	return t
}

func (t *throttle) set(rate int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.rate = max(rate, 0)
}

func (t *throttle) take(n int64, urgent bool) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.rate == 0 {
		return n
	}
	now := time.Now()
	added := float64(t.mu.rate) * now.Sub(t.mu.at).Seconds()
	burst := float64(t.mu.rate) * throttleBurst.Seconds()
	t.mu.bytes = min(t.mu.bytes+added, max(burst, 1))
	t.mu.rest = min(t.mu.rest+added*restShare, max(burst*restShare, 1))
	t.mu.at = now
	taken := min(n, int64(t.mu.bytes))
	switch {
	case urgent && taken < n:
		t.mu.short = now
	case !urgent && now.Sub(t.mu.short) < 4*pacePause:
		taken = min(taken, int64(t.mu.rest))
		t.mu.rest -= float64(taken)
	}
	t.mu.bytes -= float64(taken)
	return taken
}

// demand is what a leader knows that lets a replica go faster than the throttle.
type demand struct {
	written int64 // bytes that the leader has appended; only its growth means something
	needed  bool  // writers wait for the replica
	urgent  bool  // the group lacks the replica, so it goes before copies that only balance the nodes
}

// pacer holds back one replica that is catching up. The throttle limits only how fast it gains.
// What the leader appends meanwhile comes on top, and a quarter more. Otherwise a replica would never
// catch up with writers that are faster than the limit. A replica for which writers wait is not held back.
type pacer struct {
	mu struct {
		sync.Mutex
		asked, paid int64 // bytes; requests go in the order in which they asked
		last        demand
		known       bool      // last is an answer
		looked      time.Time // when a waiter last asked for the demand
	}
}

// wait returns when bytes may be copied. look returns the demand, or false if it is not known.
func (p *pacer) wait(ctx context.Context, t limiter, bytes int, look func() (demand, bool)) error {
	p.mu.Lock()
	p.mu.asked += int64(bytes)
	turn := p.mu.asked
	p.mu.Unlock()
	for !p.pay(t, turn) {
		if p.looksNext() {
			p.credit(look())
		} else if !wait.For(ctx, pacePause) {
			p.mu.Lock()
			p.mu.asked -= int64(bytes) // what was paid serves the next request
			p.mu.Unlock()
			break
		}
	}
	return ctx.Err()
}

// pay takes from the throttle, and reports whether all up to turn is paid.
func (p *pacer) pay(t limiter, turn int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.last.needed && time.Since(p.mu.looked) < pacePause {
		p.mu.paid = max(p.mu.paid, turn)
	}
	if p.mu.paid < turn {
		p.mu.paid += t.take(turn-p.mu.paid, p.mu.last.urgent)
	}
	return p.mu.paid >= turn
}

// looksNext reports whether the caller should ask for the demand. One of the waiters does that in each pause.
func (p *pacer) looksNext() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.mu.looked) < pacePause {
		return false
	}
	p.mu.looked = time.Now()
	return true
}

func (p *pacer) credit(d demand, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if grown := d.written - p.mu.last.written; known && p.mu.known && grown > 0 {
		p.mu.paid = min(p.mu.paid+grown+grown/4, p.mu.asked+maxCredit)
	}
	p.mu.last = d
	p.mu.known = known
	p.mu.looked = time.Now() // the answer may have taken longer than a pause
}

// overtaken says that retention or compaction removed a segment before it was copied. The next
// attempt gets a head start, or it would lose the same race again.
func (p *pacer) overtaken() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.paid = p.mu.asked + maxCredit
}

// owed returns how many of the bytes that were asked for are not paid yet.
func (p *pacer) owed() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.mu.asked-p.mu.paid, 0)
}
