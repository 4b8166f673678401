package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

const (
	mib   = 1 << 20
	ample = 1 << 50
)

func (l Layout) bytes(id int32) (sum int64) {
	for _, p := range l.Partitions {
		if slices.Contains(p.Replicas, id) {
			sum += p.Bytes
		}
	}
	return sum
}

func (l Layout) fullestRack(replicas []int32) int {
	most := 1
	in := map[string]int{}
	for _, id := range replicas {
		if rack := l.node(id).Rack; rack != "" {
			in[rack]++
			most = max(most, in[rack])
		}
	}
	return most
}

// drawSized is a cluster with racks, trouble, queues, and sizes from nothing to a gigabyte. All disks are large, but
// some nodes do not report their sizes.
func drawSized(t *rapid.T) Layout {
	l := drawLayout(t)
	for at := range l.Nodes {
		l.Nodes[at].Capacity = rapid.SampledFrom([]int64{ample, ample, ample, 0}).Draw(t, "capacity")
		l.Nodes[at].Demoted = rapid.IntRange(0, 5).Draw(t, "demoted") == 5
	}
	states := 0
	for at := range l.Partitions {
		p := &l.Partitions[at]
		p.Bytes = rapid.SampledFrom([]int64{0, 1, 30, 1000}).Draw(t, "scale") * rapid.Int64Range(mib/2, mib).Draw(t, "size")
		switch p.Topic {
		case "t0":
			states++
		case "t1":
			p.Topic = fmt.Sprint("t1-", 10+p.Partition) // a queue with one partition
			fallthrough
		case "t2":
			p.State = &Partition{Topic: "t0", Partition: int32(rapid.IntRange(0, states-1).Draw(t, "state"))}
		}
	}
	return l
}

// drawBalancer returns Rebalance, or Add for some of the nodes.
func drawBalancer(t *rapid.T, l Layout) func(Layout) ([]Move, error) {
	var added []int32
	for _, n := range l.Nodes {
		if n.usable() && rapid.IntRange(0, 3).Draw(t, "added") == 3 {
			added = append(added, n.ID)
		}
	}
	if added == nil {
		return Rebalance
	}
	return func(l Layout) ([]Move, error) {
		moves, err := Add(l, added)
		for _, m := range moves {
			if len(without(m.Added(), added)) > 0 {
				t.Fatalf("%v goes elsewhere than %v", m, added)
			}
		}
		return moves, err
	}
}

func TestSizedPlansKeepRacksAndDemotionsAndSettle(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawSized(t)
		balance := drawBalancer(t, l)
		moves, after, err := planned(t, l, true, balance)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range moves {
			if l.fullestRack(m.To) > l.fullestRack(m.From) {
				t.Fatalf("%v crowds a rack", m)
			}
			othersMayLead := slices.ContainsFunc(m.To, func(id int32) bool { n := l.node(id); return n.mayLead() })
			if m.To[0] != m.From[0] && l.node(m.To[0]).Demoted && othersMayLead {
				t.Fatalf("%v makes a demoted node lead", m)
			}
		}
		if again, _ := balance(after); again != nil {
			t.Fatalf("a second run moves %v", again)
		}
	})
}

func TestNoPlanOverfillsADisk(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawSized(t)
		for at, n := range l.Nodes {
			l.Nodes[at].Capacity = max(1, l.bytes(n.ID)+rapid.Int64Range(-1000, 3000).Draw(t, "free")*mib)
		}
		balance := drawBalancer(t, l)
		for run := 0; ; run++ {
			moves, after, _ := planned(t, l, true, balance)
			if moves == nil {
				return
			}
			if run == 20 {
				t.Fatalf("the plans do not settle: %v", moves)
			}
			copied := map[int32]int64{}
			for _, m := range moves {
				for _, id := range m.Added() {
					copied[id] += m.Bytes
					if l.bytes(id)+copied[id] > l.node(id).Capacity {
						t.Fatalf("%+v has %d bytes, and copies %d", l.node(id), l.bytes(id), copied[id])
					}
				}
			}
			l = after
		}
	})
}

// queueCluster has default queues with their dead-letter topics on the first nodes, each beside its state.
func queueCluster(old, all int32, sizes []int64) Layout {
	var l Layout
	for id := range all {
		l.Nodes = append(l.Nodes, Node{ID: id + 1, Capacity: ample})
	}
	from := func(n int32) []int32 { return []int32{n%old + 1, (n+1)%old + 1, (n+2)%old + 1} }
	for n := range old {
		l.Partitions = append(l.Partitions, Partition{Topic: "__state", Partition: n, Replicas: from(n)})
	}
	for at, size := range sizes {
		n := int32(at)
		l.Partitions = append(l.Partitions,
			Partition{Topic: fmt.Sprint("dlq.jobs", n), Replicas: from(n + 1)},
			Partition{Topic: fmt.Sprint("jobs", n), Replicas: from(n), Bytes: size, State: &Partition{Topic: "__state", Partition: n % old}})
	}
	return l
}

func (l Layout) byteRange(ids ...int32) (least, most int64) {
	var all []int64
	for _, id := range ids {
		all = append(all, l.bytes(id))
	}
	return slices.Min(all), slices.Max(all)
}

func nodesUpTo(last int32) (ids []int32) {
	for id := range last {
		ids = append(ids, id+1)
	}
	return ids
}

func TestGrowingBalancesBytesAndCounts(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		old := rapid.Int32Range(3, 4).Draw(t, "old nodes")
		all := old + rapid.Int32Range(1, 5).Draw(t, "new nodes")
		sizes := rapid.SliceOfN(rapid.Int64Range(10*mib, 100*mib), 24, 60).Draw(t, "sizes")
		l := queueCluster(old, all, sizes)
		ids := nodesUpTo(all)
		var mean int64
		for _, size := range sizes {
			mean += 3 * size / int64(all)
		}
		even := func(name string, l Layout, least, most int64) {
			// Nodes cannot be closer than the sizes of single replicas allow.
			if most-least > max(most/10, slices.Max(sizes)) {
				t.Fatalf("after %s, the nodes have %d to %d MiB", name, least/mib, most/mib)
			}
			if replicas, _ := l.counts(usable); uneven(replicas) > 1 {
				t.Fatalf("after %s, the nodes have %v replicas", name, replicas)
			}
		}
		_, added, _ := planned(t, l, true, func(l Layout) ([]Move, error) { return Add(l, ids[old:]) })
		least, most := added.byteRange(ids[old:]...) // Add moves nothing between the old nodes
		even("add", added, min(least, mean), max(most, mean))
		_, balanced, _ := planned(t, l, true, Rebalance)
		least, most = balanced.byteRange(ids...)
		even("rebalance", balanced, least, most)
	})
}

// afterAll carries out a plan.
func afterAll(t *testing.T, l Layout, plan func(Layout) ([]Move, error)) Layout {
	t.Helper()
	moves, err := plan(l)
	if err != nil {
		t.Fatal(err)
	}
	l = l.clone()
	for _, m := range moves {
		at := slices.IndexFunc(l.Partitions, func(p Partition) bool { return p.Topic == m.Topic && p.Partition == m.Partition })
		l.Partitions[at].Replicas = m.To
	}
	return l
}

func addThree(l Layout) ([]Move, error) { return Add(l, []int32{4, 5, 6}) }

func (l Layout) besideState() (count int) {
	for _, p := range l.Partitions {
		if p.State != nil && l.Partitions[p.State.Partition].Replicas[0] == p.Replicas[0] {
			count++
		}
	}
	return count
}

// A healthy queue is empty, so its bytes do not show its load.
func TestNewNodesGetTheirShareOfQueues(t *testing.T) {
	for _, size := range []int64{0, 4 * mib} {
		l := afterAll(t, queueCluster(3, 6, slices.Repeat([]int64{size}, 12)), addThree)
		// The three leaders of the state lead two queues each, so six is the most.
		if got := l.besideState(); got < 5 {
			t.Errorf("%d bytes each: %d queues are beside their state", size, got)
		}
		l.Partitions = slices.DeleteFunc(l.Partitions, func(p Partition) bool { return p.State == nil })
		if replicas, leaders := l.counts(usable); uneven(replicas) > 2 || uneven(leaders) > 0 {
			t.Errorf("%d bytes each: the nodes have %v queues, and lead %v", size, replicas, leaders)
		}
	}
}

// No plan can even out a partition that is larger than all others together, so trying must not cost anything.
func TestOneLargePartitionStaysAndLeavesQueuesSpread(t *testing.T) {
	for large := range 13 {
		sizes := slices.Repeat([]int64{mib}, 13)
		sizes[large] = 4000 * mib
		l := queueCluster(3, 6, sizes)
		moves, _ := addThree(l)
		for _, m := range moves {
			if m.Bytes > mib && len(m.Added()) > 0 {
				t.Errorf("jobs%d: the large partition is copied: %v", large, m)
			}
		}
		l = afterAll(t, l, addThree)
		for at := range l.Partitions {
			l.Partitions[at].Bytes += int64(at) << 10
		}
		if again, _ := Rebalance(l); copies(again) > 0 {
			t.Errorf("jobs%d: after a few more records, a rebalance copies %d replicas", large, copies(again))
		}
		l.Partitions = slices.DeleteFunc(l.Partitions, func(p Partition) bool { return p.State == nil })
		if replicas, leaders := l.counts(usable); uneven(replicas) > 2 || uneven(leaders) > 1 {
			t.Errorf("jobs%d: the nodes have %v queues, and lead %v", large, replicas, leaders)
		}
	}
}

func TestQueuesReturnToTheLeaderOfTheirState(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		queues := 3 * rapid.IntRange(1, 8).Draw(t, "queues for each node")
		l := queueCluster(3, 3, make([]int64, queues))
		for at := 3; at < len(l.Partitions); at++ {
			l.Partitions[at].Replicas = rapid.Permutation([]int32{1, 2, 3}).Draw(t, "replicas")
		}
		moves, err := Rebalance(l)
		after := l.after(t, moves)
		_, leaders := after.counts(usable)
		if err != nil || copies(moves) > 0 || uneven(leaders) > 0 || after.besideState() != queues {
			t.Fatalf("%d of %d queues are beside their state, and the nodes lead %v: %v, %v", after.besideState(), queues, leaders, moves, err)
		}
	})
}

// single has a topic with one replica for each size, given in MiB by node.
func single(sizes ...[]int64) (l Layout) {
	for at, its := range sizes {
		id := int32(at + 1)
		l.Nodes = append(l.Nodes, Node{ID: id, Capacity: ample})
		for n, size := range its {
			l.Partitions = append(l.Partitions, Partition{Topic: fmt.Sprint("t", id, "-", n), Replicas: []int32{id}, Bytes: size * mib})
		}
	}
	return l
}

func TestSmallDifferencesMoveNothing(t *testing.T) {
	if moves, _ := Rebalance(single([]int64{950, 50}, []int64{900, 10})); moves != nil {
		t.Errorf("9%% apart: %v", moves)
	}
	if moves, _ := Rebalance(single([]int64{950, 150}, []int64{900, 10})); moves == nil {
		t.Error("17% apart, and nothing moves")
	}
}

// One large partition keeps the nodes uneven for good, while the small ones change with each job.
func TestTinyReplicasDoNotMoveBecauseOfALargeOne(t *testing.T) {
	l := afterAll(t, queueCluster(4, 4, []int64{1000 * mib, 0, 0, 0, 0, 0, 0, 0}), Rebalance)
	for at := range l.Partitions {
		l.Partitions[at].Bytes += int64(at) * mib / 10
	}
	if moves, _ := Rebalance(l); moves != nil {
		t.Errorf("a second run moves %v", moves)
	}
}

func TestUnknownSizesAreNotTakenForEmpty(t *testing.T) {
	l := single([]int64{100, 100}, []int64{0, 0})
	l.Nodes[1].Capacity = 0
	if moves, _ := Rebalance(l); moves != nil {
		t.Errorf("got %v", moves)
	}
}

func TestRebalanceRelievesAFullDisk(t *testing.T) {
	each := slices.Repeat([]int64{100}, 10)
	l := single(each, each, each)
	l.Nodes[0].Capacity = 950 * mib
	after := afterAll(t, l, Rebalance)
	if got := after.bytes(1) / mib; got != 800 {
		t.Errorf("the full node keeps %d MiB", got)
	}
	if again, _ := Rebalance(after); again != nil {
		t.Errorf("a second run moves %v", again)
	}
}

func TestDecommissionBalancesBytesAndPrefersFreeSpace(t *testing.T) {
	leave := func(l Layout) ([]Move, error) { return Decommission(l, 1) }
	l := single([]int64{100, 100, 0, 0}, []int64{200}, []int64{0})
	if least, most := afterAll(t, l, leave).byteRange(2, 3); least != most {
		t.Errorf("the nodes have %d and %d MiB", least/mib, most/mib)
	}
	l.Nodes[2].Capacity = 50 * mib
	if got := afterAll(t, l, leave).bytes(3); got > 0 {
		t.Errorf("a node with 50 MiB of capacity gets %d MiB", got/mib)
	}
}

// BenchmarkAddQueues grows a cluster with queues of many sizes from three nodes to nine.
func BenchmarkAddQueues(b *testing.B) {
	random := rand.New(rand.NewPCG(1, 1))
	sizes := make([]int64, 5000)
	for at := range sizes {
		sizes[at] = random.Int64N(1 << random.IntN(32))
	}
	l := queueCluster(3, 9, sizes)
	for b.Loop() {
		if _, err := Add(l, nodesUpTo(9)[3:]); err != nil {
			b.Fatal(err)
		}
	}
}
