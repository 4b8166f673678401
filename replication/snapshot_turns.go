package replication

import "sync"

// After a crash, a replica reads all entries that its manifest does not cover. So manifests are also written while a
// segment grows. Each costs three syncs, so the groups of a node take turns.
const (
	// snapshotAfterBytes is how much a group applies until it asks for a turn.
	snapshotAfterBytes = 4 << 20
	// bytesPerStateByte postpones that for a large state, such as that of many producers, to bound the cost of writing it.
	bytesPerStateByte = 16
	// snapshotsPerTick is the number of turns in each markInterval.
	snapshotsPerTick = 8
)

// snapshotTurns has the groups that wait for a manifest, in the order of their arrival.
type snapshotTurns struct {
	mu      sync.Mutex
	waiting []*Group
}

// countApplied counts the bytes of an entry that no manifest covers yet.
func (g *Group) countApplied(bytes int) {
	if g.uncovered.Add(int64(bytes)) < snapshotAfterBytes || g.awaitsSnapshot.Swap(true) {
		return
	}
	turns := &g.node.snapshots
	turns.mu.Lock()
	defer turns.mu.Unlock()
	turns.waiting = append(turns.waiting, g)
}

// countSnapshot begins that count anew.
func (g *Group) countSnapshot(state []byte) {
	g.uncovered.Store(-bytesPerStateByte * int64(len(state)))
}

// next gives the groups that have waited longest their turns.
func (t *snapshotTurns) next() {
	t.mu.Lock()
	defer t.mu.Unlock()
	count := min(len(t.waiting), snapshotsPerTick)
	for _, g := range t.waiting[:count] {
		g.awaitsSnapshot.Store(false)
		g.wantSnapshot()
	}
	clear(t.waiting[:count])
	t.waiting = t.waiting[count:]
}
