package simtest

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/libload"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/wait"
)

// faultKind is a kind of fault. do causes one for about the given time, and reports whether
// it could. It puts what has to end the fault into later.
type faultKind struct {
	name   string
	weight int
	nodes  int // the smallest number of nodes that it needs
	do     func(f *faults, last time.Duration) bool
}

// faultKinds returns all kinds. Those of the network come most often, because they cost
// least.
func faultKinds() []faultKind {
	return []faultKind{
		{"kill", 6, 1, (*faults).kill},
		{"blackout", 3, 1, (*faults).blackout},
		{"power loss of all", 1, 1, (*faults).powerLoss},
		{"restart", 2, 1, (*faults).restart},
		{"cut", 6, 1, (*faults).cut},
		{"slow link", 4, 1, (*faults).slow},
		{"pause", 3, 1, (*faults).pauseNode},
		{"paused machine", 3, 1, (*faults).pauseMachine},
		{"disk errors", 2, 1, (*faults).diskErrors},
		{"disk full", 1, 1, (*faults).diskFull},
		{"disk hang", 1, 1, (*faults).diskHang},
		{"lagging metadata", 3, 3, (*faults).lagMetadata},
		{"isolation", 4, 2, (*faults).isolate},
		{"split", 3, 3, (*faults).split},
		{"one-way", 4, 2, (*faults).oneWay},
		{"bridge", 2, 3, (*faults).bridge},
		{"replay", 3, 2, (*faults).replay},
		{"succession", 2, 3, (*faults).succession},
		{"lost replica", 3, 3, (*faults).loseReplica},
	}
}

// faults causes faults, chosen by a seed. Only one goroutine uses it.
type faults struct {
	cluster    *Cluster
	rng        *rand.Rand
	kinds      []faultKind
	counts     map[string]int
	later      []undo // sorted by time
	lost       bool   // a replica lost its files in this phase
	sick       bool   // a node has a Sickness in this phase
	succeeding bool   // a succession is under way

	library *libload.Load // nil: package client takes no part

	operator *operator // nil: there is none
	restores bool      // the operator restores the cluster between phases
}

// undo is the end of a fault.
type undo struct {
	at time.Time
	do func()
}

func newFaults(c *Cluster, seed uint64) *faults {
	return &faults{cluster: c, rng: randOf(seed, "faults"), counts: map[string]int{}}
}

// choose takes the faults for which the cluster has enough nodes. If names are given, it
// takes only those.
func (f *faults) choose(names []string) {
	all := faultKinds()
	if store, ok := f.cluster.cfg.Store.(*faultyStore); ok {
		all = append(all, store.faultKinds()...)
	}
	if len(names) > 0 {
		all = append(all, sickFaultKinds()...)
	}
	if f.library != nil {
		all = append(all, libraryFaultKinds()...)
	}
	if f.operator != nil {
		// What a purge or a restore may remove hides other losses. So a run has only some actions.
		some := func() bool { return len(names) > 0 || f.rng.IntN(3) > 0 }
		for _, k := range f.operator.faultKinds() {
			if some() {
				all = append(all, k)
			}
		}
		f.restores = len(f.cluster.nodes) == 3 && some() && (len(names) == 0 || slices.Contains(names, restoreFault))
	}
	for _, k := range all {
		if len(f.cluster.nodes) >= k.nodes && (len(names) == 0 || slices.Contains(names, k.name)) {
			f.kinds = append(f.kinds, k)
		}
	}
}

// run causes faults for that long, and then ends all of them. The time between the
// beginnings of two faults is about every.
func (f *faults) run(ctx context.Context, lasts, every time.Duration) {
	f.lost = false
	f.sick = false
	end := time.Now().Add(lasts)
	next := time.Now()
	for time.Now().Before(end) && ctx.Err() == nil {
		switch {
		case len(f.later) > 0 && !f.later[0].at.After(next):
			wait.For(ctx, time.Until(f.later[0].at))
			f.undoFirst()
		default:
			wait.For(ctx, time.Until(next))
			f.one()
			next = time.Now().Add(time.Duration(f.rng.ExpFloat64() * float64(every)))
		}
	}
	for len(f.later) > 0 {
		f.undoFirst()
	}
}

func (f *faults) undoFirst() {
	u := f.later[0]
	f.later = f.later[1:]
	u.do()
}

// after calls do after about that time.
func (f *faults) after(d time.Duration, do func()) { f.at(f.about(d), do) }

// at calls do after that time.
func (f *faults) at(d time.Duration, do func()) {
	f.later = append(f.later, undo{time.Now().Add(d), do})
	slices.SortStableFunc(f.later, func(a, b undo) int { return cmp.Compare(a.at.UnixNano(), b.at.UnixNano()) })
}

// about returns a random time between zero and twice d.
func (f *faults) about(d time.Duration) time.Duration {
	return time.Duration(f.rng.Int64N(int64(2*d) + 1))
}

// one causes one fault.
func (f *faults) one() {
	total := 0
	for _, k := range f.kinds {
		total += k.weight
	}
	pick := f.rng.IntN(total)
	for _, k := range f.kinds {
		if pick -= k.weight; pick < 0 {
			if k.do(f, 1500*time.Millisecond) {
				f.counts[k.name]++
			}
			return
		}
	}
}

// node returns any node. With running it returns a running one, or nil if there is none.
func (f *faults) node(running bool) *Node {
	var some []*Node
	for _, n := range f.cluster.nodes {
		if !running || n.Running() {
			some = append(some, n)
		}
	}
	if len(some) == 0 {
		return nil
	}
	return some[f.rng.IntN(len(some))]
}

// revive returns a function that starts a node again.
func (f *faults) revive(n *Node) func() {
	return func() {
		if n.Running() {
			return
		}
		if err := n.Start(); err != nil {
			f.cluster.trace("node %d cannot be started: %v", n.ID, err)
		}
	}
}

// crashMode chooses how a node dies: only the process, or its machine.
func (f *faults) crashMode() (mode crashfs.CrashMode, power bool) {
	switch f.rng.IntN(3) {
	case 0:
		return crashfs.KeepAll, false
	case 1:
		return crashfs.DropAll, true
	default:
		return crashfs.Random, true
	}
}

func (f *faults) kill(last time.Duration) bool {
	n := f.node(true)
	if n == nil {
		return false
	}
	mode, power := f.crashMode()
	n.Kill(mode, power)
	f.after(last, f.revive(n))
	return true
}

// blackout is a loss of power that is so short that others may not notice it.
func (f *faults) blackout(time.Duration) bool {
	n := f.node(true)
	if n == nil {
		return false
	}
	n.Kill(crashfs.DropAll, true)
	f.after(100*time.Millisecond, f.revive(n))
	return true
}

// powerLoss is a loss of power of the whole cluster at once.
func (f *faults) powerLoss(last time.Duration) bool {
	mode := []crashfs.CrashMode{crashfs.DropAll, crashfs.Random}[f.rng.IntN(2)]
	for _, n := range f.cluster.nodes {
		n.Kill(mode, true)
		f.after(last, f.revive(n))
	}
	return true
}

func (f *faults) restart(last time.Duration) bool {
	n := f.node(true)
	if n == nil || n.Local() == nil || n.disk.hangs() {
		return false // a clean stop would wait for the disk
	}
	if err := n.Stop(); err != nil {
		f.cluster.trace("node %d did not stop cleanly: %v", n.ID, err)
	}
	f.after(last/2, f.revive(n))
	return true
}

// cut breaks connections of one node.
func (f *faults) cut(time.Duration) bool {
	n, oneIn := f.node(false), 1+f.rng.IntN(3)
	count := f.cluster.Net.CutHost(n.host, oneIn)
	f.cluster.trace("%d connections of node %d are cut", count, n.ID)
	return count > 0
}

// links calls do for each link from one of some nodes to one of others.
func (f *faults) links(from, to []*Node, do func(a, b *Node)) {
	for _, a := range from {
		for _, b := range to {
			if a != b {
				do(a, b)
			}
		}
	}
}

// block blocks links, and opens them after about that time.
func (f *faults) block(last time.Duration, from, to []*Node) {
	f.links(from, to, func(a, b *Node) { f.cluster.Net.Block(a.host, b.host) })
	f.after(last, func() {
		f.cluster.trace("links from %v to %v are open again", ids(from), ids(to))
		f.links(from, to, func(a, b *Node) { f.cluster.Net.Heal(a.host, b.host) })
	})
}

func ids(nodes []*Node) []int32 {
	var all []int32
	for _, n := range nodes {
		all = append(all, n.ID)
	}
	return all
}

// shuffled returns all nodes in random order.
func (f *faults) shuffled() []*Node {
	all := slices.Clone(f.cluster.nodes)
	f.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// isolate separates one node from the others. Clients can still reach it.
func (f *faults) isolate(last time.Duration) bool {
	all := f.shuffled()
	f.cluster.trace("node %d is isolated from the others", all[0].ID)
	f.block(2*last, all[:1], all[1:])
	f.block(2*last, all[1:], all[:1])
	return true
}

// split separates the nodes into two halves.
func (f *faults) split(last time.Duration) bool {
	all := f.shuffled()
	at := 1 + f.rng.IntN(len(all)-1)
	f.cluster.trace("nodes %v and %v are parted", ids(all[:at]), ids(all[at:]))
	f.block(2*last, all[:at], all[at:])
	f.block(2*last, all[at:], all[:at])
	return true
}

// oneWay makes one node hear the others without being heard, or the other way round, or
// blocks a single link.
func (f *faults) oneWay(last time.Duration) bool {
	all := f.shuffled()
	from, to := all[:1], all[1:]
	switch f.rng.IntN(3) {
	case 0:
		from, to = to, from
	case 1:
		to = to[:1]
	}
	f.cluster.trace("nothing goes from %v to %v", ids(from), ids(to))
	f.block(2*last, from, to)
	return true
}

// bridge separates the nodes into two halves that have one node in common.
func (f *faults) bridge(last time.Duration) bool {
	all := f.shuffled()
	rest := all[1:]
	at := 1 + f.rng.IntN(len(rest)-1)
	f.cluster.trace("nodes %v and %v are parted but for node %d", ids(rest[:at]), ids(rest[at:]), all[0].ID)
	f.block(2*last, rest[:at], rest[at:])
	f.block(2*last, rest[at:], rest[:at])
	return true
}

// slow makes one link slow.
func (f *faults) slow(last time.Duration) bool {
	all := f.shuffled()
	a, b := all[0].host, f.cluster.ClientHost(1+f.rng.Uint32N(10))
	if len(all) > 1 && f.rng.IntN(4) > 0 {
		b = all[1].host
	}
	extra := time.Duration(1+f.rng.IntN(400)) * time.Millisecond
	f.cluster.trace("the link from %s to %s is %v slower", a.IP(), b.IP(), extra)
	f.cluster.Net.Slow(a, b, extra)
	f.after(last, func() { f.cluster.Net.Slow(a, b, 0) })
	return true
}

// pauseNode stops everything to and from a node, from clients too. It all arrives late, as
// if the process had been stopped and went on.
func (f *faults) pauseNode(last time.Duration) bool {
	return f.pause(last, "pauses", f.cluster.Net.Freeze)
}

// pauseMachine does the same with a machine whose clock stands still meanwhile.
func (f *faults) pauseMachine(last time.Duration) bool {
	return f.pause(last, "pauses, and its clock", f.cluster.Net.Pause)
}

func (f *faults) pause(last time.Duration, how string, begin func(*simnet.Host)) bool {
	n := f.node(true)
	if n == nil {
		return false
	}
	f.cluster.trace("node %d %s", n.ID, how)
	begin(n.host)
	f.after(last, func() {
		f.cluster.trace("node %d goes on", n.ID)
		f.cluster.Net.Thaw(n.host)
	})
	return true
}

// replay sends again what a node had sent to another one.
func (f *faults) replay(time.Duration) bool {
	done := f.cluster.Net.Replay(peerPort)
	f.cluster.trace("a stream between nodes is replayed: %v", done)
	return done
}

func (f *faults) diskErrors(last time.Duration) bool {
	n, oneIn := f.node(false), 1+f.rng.IntN(20)
	f.cluster.trace("one in %d writes of node %d fails", oneIn, n.ID)
	n.disk.Fail(oneIn)
	f.healDisk(n, last/2)
	return true
}

func (f *faults) healDisk(n *Node, after time.Duration) {
	f.after(after, func() {
		f.cluster.trace("the disk of node %d works again", n.ID)
		n.disk.heal()
	})
}

func (f *faults) diskFull(last time.Duration) bool {
	n := f.node(false)
	f.cluster.trace("the disk of node %d is full", n.ID)
	n.disk.Fill()
	f.healDisk(n, last)
	return true
}

func (f *faults) diskHang(last time.Duration) bool {
	n := f.node(true)
	if n == nil {
		return false
	}
	f.cluster.trace("the disk of node %d hangs", n.ID)
	n.disk.Hang()
	f.healDisk(n, last)
	return true
}

// lagMetadata keeps changes of the metadata from one node, whose partitions go on.
func (f *faults) lagMetadata(last time.Duration) bool {
	n, d := f.node(false), f.about(2*last)
	f.cluster.trace("the metadata of node %d lags for %v", n.ID, d)
	n.disk.Lag(d)
	return true
}

// loseReplica removes the files of one replica while its node is down. It does so only once
// in a phase, because until the replica has everything again, none of the others may be
// lost.
func (f *faults) loseReplica(last time.Duration) bool {
	if f.lost || !losesReplicas(f.cluster.cfg.Seed) {
		return false
	}
	topic, number, ok := f.anyPartition()
	n := f.node(true)
	if !ok || n == nil {
		return false
	}
	mode, power := f.crashMode()
	n.Kill(mode, power)
	f.after(last, f.revive(n))
	removed, err := n.disk.loseReplica(topic, number)
	f.cluster.trace("node %d has lost %v: %v", n.ID, removed, err)
	f.lost = len(removed) > 0
	return f.lost
}
