package budget

import "sync/atomic"

// maxBrief is the most that a holder takes from the reserve.
const maxBrief = 1 << 20

// Growing is a budget whose holders ask for more before they give any back, as transactions do. When it
// is used up they would all wait for each other. So one at a time may overdraw it, and finish.
type Growing struct {
	shared    *Budget
	reserve   *Budget // for small, brief holders, so that they do not wait behind the others
	turn      *Budget // of size 1: the right to overdraw
	overdrawn atomic.Int64
}

// NewGrowing returns a budget of that many bytes.
func NewGrowing(size int64) *Growing {
	return &Growing{shared: New(size - size/8), reserve: New(size / 8), turn: New(1)}
}

// MaxHolding is twice the size of the budget. Callers keep each Holding within it, which bounds the overdraft.
func (g *Growing) MaxHolding() int64 { return 2 * (g.shared.Size() + g.reserve.Size()) }

// Used returns how many bytes are taken.
func (g *Growing) Used() int64 { return g.shared.Used() + g.reserve.Used() + g.overdrawn.Load() }

// Waits returns how often a holder has had to wait.
func (g *Growing) Waits() int64 { return g.shared.Waits() + g.turn.Waits() }

// Contended reports whether somebody waits.
func (g *Growing) Contended() bool { return g.shared.Contended() || g.turn.Contended() }

// Holding is what one holder has taken. The zero value is empty.
type Holding struct{ shared, reserve, overdrawn int64 }

// Grow adds n bytes to h. It waits until it has them or cancel is closed. brief says that the holder
// expects to need no more.
func (g *Growing) Grow(h *Holding, n int64, brief bool, cancel <-chan struct{}) (ok bool) {
	if *h == (Holding{}) {
		if brief && n <= maxBrief && g.reserve.TryAcquireAhead(n) {
			h.reserve = n
			return true
		}
		h.shared, ok = g.shared.Acquire(n, cancel)
		return ok
	}
	if g.growAhead(h, n) {
		return true
	}
	if h.overdrawn == 0 {
		if _, ok := g.turn.Acquire(1, cancel); !ok {
			return false
		}
		if g.growAhead(h, n) {
			g.turn.Release(1)
			return true
		}
	}
	h.overdrawn += n
	g.overdrawn.Add(n)
	return true
}

// growAhead passes the line, because those in it may wait for this holder to finish.
func (g *Growing) growAhead(h *Holding, n int64) bool {
	ok := g.shared.TryAcquireAhead(n)
	if ok {
		h.shared += n
	}
	return ok
}

// Shrink gives n bytes of h back.
func (g *Growing) Shrink(h *Holding, n int64) {
	takeFrom := func(part *int64) int64 {
		taken := min(*part, n)
		*part -= taken
		n -= taken
		return taken
	}
	repaid := takeFrom(&h.overdrawn)
	g.reserve.Release(takeFrom(&h.reserve))
	g.shared.Release(takeFrom(&h.shared))
	if repaid > 0 && g.overdrawn.Add(-repaid) == 0 {
		g.turn.Release(1)
	}
}
