package sharehub

import "time"

// Fast workers come back with their next acknowledgement soon after a write has answered them. If the next
// write began at once, they would miss it. The workers would then form two groups that take turns, and each
// job would wait for two writes. So the next write waits for them, but at most as long as two writes take.
// On a single node a write is cheap, and waiting gains nothing.

const (
	// gatherFrom is how many callers make it worth waiting.
	gatherFrom = 4
	// maxGatherWait bounds the wait if writes are slow.
	maxGatherWait = 5 * time.Millisecond
	// After gatherMisses useless waits in a row, the next gatherPause writes start at once, so slow workers are rarely
	// delayed.
	gatherMisses = 4
	gatherPause  = 36
)

// gathering decides whether the next write of a partition waits for more callers.
type gathering struct {
	began  time.Time // when the last write started
	until  time.Time // zero: the next write does not wait
	enough int       // the number of callers that ends the wait
	useful int       // with fewer callers at its end, the wait was in vain
	misses int       // such waits in a row
	pause  int       // writes that are left of gatherPause
}

// written plans the wait before the next write. answered callers were served by the last write, and waiting ones need
// the next.
func (g *gathering) written(now time.Time, answered, waiting int) {
	switch {
	case g.pause > 0:
		g.pause--
	case answered+waiting >= gatherFrom:
		g.until = now.Add(min(2*now.Sub(g.began), maxGatherWait))
		g.enough = waiting + answered
		g.useful = waiting + answered*3/4
	}
}

// left returns how much longer the next write waits, or 0.
func (g *gathering) left(now time.Time, waiting int) time.Duration {
	if waiting < g.enough && now.Before(g.until) {
		return g.until.Sub(now)
	}
	g.misses++
	switch {
	case waiting >= g.useful:
		g.misses = 0
	case g.misses == gatherMisses:
		g.misses = 0
		g.pause = gatherPause
	}
	g.until = time.Time{}
	return 0
}

// gathers reports whether the next write has to wait. The caller holds mu.
func (p *Partition) gathers() bool {
	if p.mu.gathering.until.IsZero() || !p.mu.share.Urgent() {
		return false
	}
	left := p.mu.gathering.left(time.Now(), p.mu.share.Callers())
	switch {
	case left > 0 && p.mu.gatherTimer == nil:
		p.mu.gatherTimer = time.AfterFunc(left, p.poke)
	case left == 0 && p.mu.gatherTimer != nil:
		p.mu.gatherTimer.Stop()
		p.mu.gatherTimer = nil
	}
	return left > 0
}
