package plan

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// drawLayout is a cluster of up to seven nodes with valid partitions. Half of
// them have no racks.
func drawLayout(t *rapid.T) Layout {
	racks := rapid.SampledFrom([][]string{{""}, {"a", "b"}, {"a", "b", "c", ""}}).Draw(t, "racks")
	return drawLayoutOf(t, racks, rapid.IntRange(1, 7).Draw(t, "nodes"), true)
}

func drawLayoutOf(t *rapid.T, racks []string, nodes int, trouble bool) Layout {
	var l Layout
	var ids []int32
	for n := range nodes {
		node := Node{ID: int32(n + 1), Rack: rapid.SampledFrom(racks).Draw(t, "rack")}
		if trouble {
			node.Draining = rapid.IntRange(0, 5).Draw(t, "draining") == 0
			node.Dead = rapid.IntRange(0, 7).Draw(t, "dead") == 0
		}
		l.Nodes = append(l.Nodes, node)
		ids = append(ids, node.ID)
	}
	for topic := range rapid.IntRange(0, 4).Draw(t, "topics") {
		factor := rapid.IntRange(1, min(nodes, 4)).Draw(t, "factor")
		// Few nodes hold much, as before nodes are added.
		on := ids[:rapid.IntRange(factor, nodes).Draw(t, "on")]
		for p := range rapid.IntRange(1, 12).Draw(t, "partitions") {
			replicas := rapid.Permutation(on).Draw(t, "replicas")[:factor]
			bytes := rapid.Int64Range(0, 3).Draw(t, "bytes")
			l.Partitions = append(l.Partitions, Partition{Topic: fmt.Sprint("t", topic), Partition: int32(p), Replicas: slices.Clone(replicas), Bytes: bytes})
		}
	}
	return l
}

func (l Layout) clone() Layout {
	c := Layout{Nodes: slices.Clone(l.Nodes), Partitions: slices.Clone(l.Partitions)}
	for at := range c.Partitions {
		c.Partitions[at].Replicas = slices.Clone(c.Partitions[at].Replicas)
	}
	return c
}

// after carries the moves out.
func (l Layout) after(t *rapid.T, moves []Move) Layout {
	c := l.clone()
	for at, m := range moves {
		if at > 0 && cmp.Or(cmp.Compare(moves[at-1].Topic, m.Topic), cmp.Compare(moves[at-1].Partition, m.Partition)) >= 0 {
			t.Fatalf("%v comes after %v", m, moves[at-1])
		}
		p := slices.IndexFunc(c.Partitions, func(p Partition) bool { return p.Topic == m.Topic && p.Partition == m.Partition })
		if !slices.Equal(c.Partitions[p].Replicas, m.From) || slices.Equal(m.From, m.To) || m.Bytes != c.Partitions[p].Bytes {
			t.Fatalf("%+v moves %+v", m, c.Partitions[p])
		}
		c.Partitions[p].Replicas = m.To
	}
	return c
}

func (l Layout) node(id int32) Node { return l.Nodes[id-1] }

func (l Layout) racks(replicas []int32) int {
	used := map[string]bool{}
	for _, id := range replicas {
		if rack := l.node(id).Rack; rack != "" {
			used[rack] = true
		} else {
			used[fmt.Sprint(id)] = true
		}
	}
	return len(used)
}

// counts are the replicas and leaders of the nodes that fit.
func (l Layout) counts(fit func(Node) bool) (replicas, leaders []int) {
	for _, n := range l.Nodes {
		if !fit(n) {
			continue
		}
		r, led := 0, 0
		for _, p := range l.Partitions {
			if slices.Contains(p.Replicas, n.ID) {
				r++
			}
			if p.Replicas[0] == n.ID {
				led++
			}
		}
		replicas, leaders = append(replicas, r), append(leaders, led)
	}
	return replicas, leaders
}

func usable(n Node) bool { return n.usable() }

// planned runs a planner twice and checks what all plans promise: where copies
// go, that racks are kept, and that nothing of the layout is changed.
func planned(t *rapid.T, l Layout, factorStays bool, plan func(Layout) ([]Move, error)) ([]Move, Layout, error) {
	given := l.clone()
	moves, err := plan(l)
	again, _ := plan(l)
	if !reflect.DeepEqual(moves, again) || !reflect.DeepEqual(l, given) {
		t.Fatalf("a second plan is %v, the first %v", again, moves)
	}
	for _, m := range moves {
		distinct := slices.Clone(m.To)
		slices.Sort(distinct)
		if len(slices.Compact(distinct)) != len(m.To) || len(m.To) == 0 {
			t.Fatalf("%v", m)
		}
		if factorStays && (len(m.To) != len(m.From) || l.racks(m.To) < l.racks(m.From)) {
			t.Fatalf("%v goes from %d to %d racks", m, l.racks(m.From), l.racks(m.To))
		}
		for _, id := range m.Added() {
			if n := l.node(id); n.Dead || n.Draining {
				t.Fatalf("%v goes to %+v", m, n)
			}
		}
	}
	return moves, l.after(t, moves), err
}

func copies(moves []Move) int {
	n := 0
	for _, m := range moves {
		n += len(m.Added())
	}
	return n
}

func uneven(counts []int) int {
	if len(counts) == 0 {
		return 0
	}
	return slices.Max(counts) - slices.Min(counts)
}

// leastCopies is how many replicas have to move at least until no count is two
// above another: what is above the ceiling has to go, what is below the floor
// has to come.
func leastCopies(counts []int) int {
	total := 0
	for _, c := range counts {
		total += c
	}
	low, high := total/len(counts), (total+len(counts)-1)/len(counts)
	above, below := 0, 0
	for _, c := range counts {
		above += max(0, c-high)
		below += max(0, low-c)
	}
	return max(above, below)
}

func TestRebalance(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawLayout(t)
		_, after, err := planned(t, l, true, Rebalance)
		if err != nil {
			t.Fatal(err)
		}
		if moves, _ := Rebalance(after); moves != nil {
			t.Fatalf("a balanced cluster is balanced again: %v", moves)
		}
	})
}

// TestRebalanceIsEven: without racks every node gets its share, with as few
// copies as there can be.
func TestRebalanceIsEven(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawLayoutOf(t, []string{""}, rapid.IntRange(1, 7).Draw(t, "nodes"), false)
		moves, after, _ := planned(t, l, true, Rebalance)
		before, _ := l.counts(usable)
		if replicas, _ := after.counts(usable); uneven(replicas) > 1 {
			t.Fatalf("replicas are %v", replicas)
		}
		if got, want := copies(moves), leastCopies(before); got != want {
			t.Fatalf("%d copies where %d do, for %v", got, want, before)
		}
	})
}

// TestRebalanceSpreadsRacks: with racks of one size, every partition is on as
// many as it can be.
func TestRebalanceSpreadsRacks(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawLayoutOf(t, []string{""}, 6, false)
		for at := range l.Nodes {
			l.Nodes[at].Rack = string(rune('a' + at%3))
		}
		_, after, _ := planned(t, l, true, Rebalance)
		for _, p := range after.Partitions {
			if got := after.racks(p.Replicas); got != min(3, len(p.Replicas)) {
				t.Fatalf("%v is on %d racks", p, got)
			}
		}
	})
}

// TestLeadersAreAsEvenAsCanBe compares with all choices of leaders that there
// are, by the sum of the squares.
func TestLeadersAreAsEvenAsCanBe(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := Layout{}
		for n := range int32(4) {
			l.Nodes = append(l.Nodes, Node{ID: n + 1})
		}
		for p := range rapid.Int32Range(1, 6).Draw(t, "partitions") {
			replicas := rapid.Permutation([]int32{1, 2, 3, 4}).Draw(t, "replicas")[:rapid.IntRange(1, 3).Draw(t, "factor")]
			l.Partitions = append(l.Partitions, Partition{Topic: "t", Partition: p, Replicas: replicas})
		}
		s, err := newState(l)
		if err != nil {
			t.Fatal(err)
		}
		s.evenLeaders(s.usable())
		got := 0
		for _, n := range s.leaders {
			got += n * n
		}
		if want := leastSquares(l.Partitions, make([]int, 5)); got != want {
			t.Fatalf("leaders are %v: %d, where %d can be", s.leaders, got, want)
		}
	})
}

func leastSquares(partitions []Partition, led []int) int {
	if len(partitions) == 0 {
		sum := 0
		for _, n := range led {
			sum += n * n
		}
		return sum
	}
	best := 1 << 30
	for _, id := range partitions[0].Replicas {
		led[id]++
		best = min(best, leastSquares(partitions[1:], led))
		led[id]--
	}
	return best
}

func TestAdd(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		racks := rapid.SampledFrom([][]string{{""}, {"a", "b"}}).Draw(t, "racks")
		l := drawLayoutOf(t, racks, rapid.IntRange(1, 5).Draw(t, "nodes"), false)
		var added []int32
		for range rapid.IntRange(1, 3).Draw(t, "added") {
			n := Node{ID: int32(len(l.Nodes) + 1), Rack: rapid.SampledFrom(racks).Draw(t, "rack")}
			l.Nodes, added = append(l.Nodes, n), append(added, n.ID)
		}
		moves, after, err := planned(t, l, true, func(l Layout) ([]Move, error) { return Add(l, added) })
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range moves {
			if moved := m.Added(); len(without(moved, added)) > 0 {
				t.Fatalf("%v goes elsewhere than %v", m, added)
			}
		}
		isNew := func(n Node) bool { return slices.Contains(added, n.ID) }
		isOld := func(n Node) bool { return !isNew(n) }
		fresh, _ := after.counts(isNew)
		old, _ := after.counts(isOld)
		if racks[0] == "" && (uneven(fresh) > 1 || slices.Max(old)-slices.Min(fresh) > 1) || slices.Max(fresh)-slices.Max(old) > 1 {
			t.Fatalf("the new nodes have %v, the old ones %v", fresh, old)
		}
		if again, _ := Add(after, added); again != nil {
			t.Fatalf("they take over once more: %v", again)
		}
	})
}

func TestDecommission(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawLayout(t)
		id := rapid.SampledFrom(l.Nodes).Draw(t, "node").ID
		moves, after, err := planned(t, l, false, func(l Layout) ([]Move, error) { return Decommission(l, id) })
		possible := true
		for _, p := range l.Partitions {
			answer, room := 0, 0
			for _, n := range l.Nodes {
				has := slices.Contains(p.Replicas, n.ID)
				if has && !n.Dead {
					answer++
				}
				if !has && n.ID != id && n.usable() {
					room++
				}
			}
			if slices.Contains(p.Replicas, id) && (answer <= len(p.Replicas)/2 || room == 0) {
				possible = false
			}
		}
		if possible != (err == nil) {
			t.Fatalf("got %v, possible is %v", err, possible)
		}
		for at, p := range after.Partitions {
			before := l.Partitions[at].Replicas
			if err != nil {
				continue
			}
			if slices.Contains(p.Replicas, id) || len(p.Replicas) != len(before) {
				t.Fatalf("%v becomes %v", before, p.Replicas)
			}
			if !slices.Contains(before, id) && !slices.Equal(before, p.Replicas) {
				t.Fatalf("%v moves without need to %v", before, p.Replicas)
			}
		}
		if err != nil && moves != nil {
			t.Fatalf("refused, with moves %v", moves)
		}
	})
}

func TestFactor(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := drawLayout(t)
		if len(l.Partitions) == 0 {
			t.Skip("there is no topic")
		}
		factor := rapid.IntRange(1, 4).Draw(t, "new factor")
		_, after, err := planned(t, l, false, func(l Layout) ([]Move, error) { return Factor(l, []string{"t0"}, factor) })
		for at, p := range after.Partitions {
			before := l.Partitions[at].Replicas
			switch {
			case err != nil || p.Topic != "t0":
				if !slices.Equal(before, p.Replicas) {
					t.Fatalf("%v became %v", before, p)
				}
			case len(p.Replicas) != factor || len(without(before, p.Replicas)) > 0 && len(without(p.Replicas, before)) > 0:
				t.Fatalf("%v became %v, of %d", before, p, factor)
			case usable(l.node(before[0])) && p.Replicas[0] != before[0]:
				t.Fatalf("%v became %v, and lost its leader", before, p)
			}
		}
	})
}

// New replicas of several topics go to several nodes.
func TestFactorOfSeveralTopics(t *testing.T) {
	l := Layout{Nodes: []Node{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}, Partitions: []Partition{
		{Topic: "a", Replicas: []int32{1}}, {Topic: "b", Replicas: []int32{1}}, {Topic: "c", Replicas: []int32{1}}}}
	moves, err := Factor(l, []string{"a", "b", "c"}, 2)
	if err != nil || len(moves) != 3 || moves[0].To[1] != 2 || moves[1].To[1] != 3 || moves[2].To[1] != 4 {
		t.Errorf("%v, %v", moves, err)
	}
}

func TestRefusals(t *testing.T) {
	l := Layout{
		Nodes: []Node{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4, Draining: true}, {ID: 5, Dead: true}, {ID: 6, Draining: true}, {ID: 7, Draining: true}},
		Partitions: []Partition{
			{Topic: "three", Partition: 0, Replicas: []int32{1, 2, 3}},
			{Topic: "three", Partition: 1, Replicas: []int32{3, 2, 1}},
			{Topic: "gone", Partition: 0, Replicas: []int32{5}},
			{Topic: "half", Partition: 7, Replicas: []int32{4, 5}},
			{Topic: "new", Partition: 0, Replicas: []int32{5, 6, 7}, Leaderless: true},
		},
	}
	plan := func(f func() ([]Move, error)) error { _, err := f(); return err }
	for _, test := range []struct {
		name  string
		got   error
		words string
	}{
		{"unknown node", plan(func() ([]Move, error) { return Decommission(l, 9) }), "node 9 is not registered"},
		{"no room", plan(func() ([]Move, error) { return Decommission(l, 2) }),
			"partition three-0 (and 1 more) cannot move: it has 3 replicas, and without node 2 there are 2 nodes"},
		{"no majority", plan(func() ([]Move, error) { return Decommission(l, 4) }), "partition half-7 cannot move: of its replicas, on nodes [4 5], no majority of the voters is responding"},
		{"the only one with a vote is gone", plan(func() ([]Move, error) { return Decommission(l, 6) }), "partition new-0 cannot move: of its replicas, on nodes [5 6 7], no majority"},
		{"only replica", plan(func() ([]Move, error) { return Decommission(l, 5) }), "partition gone-0 (and 2 more) cannot move: of its replicas, on nodes [5], no majority of the voters is responding; " +
			"bring nodes back first, or continue with what is left: fanfold cluster recover gone; or, where nobody needs it, delete the topic: fanfold topic delete gone"},
		{"add unknown", plan(func() ([]Move, error) { return Add(l, []int32{9}) }), "node 9 is not registered"},
		{"add draining", plan(func() ([]Move, error) { return Add(l, []int32{4}) }), "node 4 is being emptied"},
		{"add dead", plan(func() ([]Move, error) { return Add(l, []int32{5}) }), "node 5 is not responding"},
		{"factor without a majority", plan(func() ([]Move, error) { return Factor(l, []string{"three", "half"}, 1) }), "partition half-7 cannot move: of its replicas, on nodes [4 5], no majority"},
		{"factor", plan(func() ([]Move, error) { return Factor(l, []string{"three"}, 4) }), "4 replicas need as many nodes: for partition three-0 there are 3"},
		{"no factor", plan(func() ([]Move, error) { return Factor(l, []string{"three"}, 0) }), "one at least"},
		{"no topic", plan(func() ([]Move, error) { return Factor(l, []string{"four"}, 2) }), "no topic four"},
		{"stray", plan(func() ([]Move, error) {
			return Rebalance(Layout{Partitions: []Partition{{Topic: "t", Replicas: []int32{1}}}})
		}), "node 1, which is not registered"},
		{"empty", plan(func() ([]Move, error) { return Rebalance(Layout{Partitions: []Partition{{Topic: "t"}}}) }), "partition t-0 has no replicas"},
	} {
		if test.got == nil || !strings.Contains(test.got.Error(), test.words) {
			t.Errorf("%s: got %v, want %q", test.name, test.got, test.words)
		}
	}
}

// A partition that cannot change its replicas is left alone, and with it the only
// replica that lives.
func TestNothingMovesWithoutAMajority(t *testing.T) {
	for _, racks := range [][]string{{"", "", "", ""}, {"a", "a", "a", "b"}} {
		for _, dead := range []bool{true, false} {
			l := Layout{Nodes: []Node{{ID: 1}, {ID: 2, Dead: dead}, {ID: 3, Dead: dead}, {ID: 4}}}
			for at := range l.Nodes {
				l.Nodes[at].Rack = racks[at]
			}
			for p := range int32(4) {
				l.Partitions = append(l.Partitions, Partition{Topic: "t", Partition: p, Replicas: []int32{1, 2, 3}, Leaderless: !dead})
			}
			added, err := Add(l, []int32{4})
			balanced, err2 := Rebalance(l)
			if added != nil || balanced != nil || err != nil || err2 != nil {
				t.Errorf("racks %q, dead nodes %v: got %v and %v, %v, %v", racks, dead, added, balanced, err, err2)
			}
			if moves, err := Factor(l, []string{"t"}, 3); moves != nil || err != nil {
				t.Errorf("as many replicas as before: %v, %v", moves, err)
			}
		}
	}
}

// TestAddTakesOfEachTopic: a new node does not get all of one topic, and of a
// topic's partitions the small ones.
func TestAddTakesOfEachTopic(t *testing.T) {
	l := Layout{Nodes: []Node{{ID: 1}, {ID: 2}}}
	for _, topic := range []string{"a", "b"} {
		for p := range int32(4) {
			l.Partitions = append(l.Partitions, Partition{Topic: topic, Partition: p, Replicas: []int32{1}, Bytes: int64(10 - p)})
		}
	}
	moves, err := Add(l, []int32{2})
	want := []Move{
		{"a", 2, []int32{1}, []int32{2}, 8}, {"a", 3, []int32{1}, []int32{2}, 7},
		{"b", 2, []int32{1}, []int32{2}, 8}, {"b", 3, []int32{1}, []int32{2}, 7},
	}
	if err != nil || !reflect.DeepEqual(moves, want) {
		t.Errorf("got %v, %v", moves, err)
	}
}

// BenchmarkAdd brings a fourth node into a cluster of three.
func BenchmarkAdd(b *testing.B) {
	for _, partitions := range []int{1_000, 10_000} {
		b.Run(fmt.Sprintf("partitions=%d", partitions), func(b *testing.B) {
			l := Layout{Nodes: []Node{{ID: 0}, {ID: 1}, {ID: 2}, {ID: 3}}}
			for p := range int32(partitions) {
				replicas := []int32{p % 3, (p + 1) % 3, (p + 2) % 3}
				l.Partitions = append(l.Partitions, Partition{Topic: fmt.Sprint("t", p%100), Partition: p, Replicas: replicas, Bytes: int64(p)})
			}
			for b.Loop() {
				if moves, err := Add(l, []int32{3}); err != nil || len(moves) < partitions/2 {
					b.Fatalf("%d moves, %v", len(moves), err)
				}
			}
		})
	}
}

// A small topic can have all the load, so even totals are not enough.
func TestEachTopicsLeadersAreSpread(t *testing.T) {
	for _, busy := range []int32{6, 9, 12, 30} {
		var l Layout
		for id := range int32(9) {
			l.Nodes = append(l.Nodes, Node{ID: id})
		}
		for topic, count := range map[string]int32{"busy": busy, "idle": 50, "offsets": 50, "state": 3} {
			for p := range count {
				l.Partitions = append(l.Partitions, Partition{Topic: topic, Partition: p, Replicas: []int32{p % 3, (p + 1) % 3, (p + 2) % 3}})
			}
		}
		moves, err := Add(l, []int32{3, 4, 5, 6, 7, 8})
		if err != nil {
			t.Fatal(err)
		}
		led := map[string][]int{"": make([]int, 9)}
		for _, p := range l.Partitions {
			leader := p.Replicas[0]
			if at := slices.IndexFunc(moves, func(m Move) bool { return m.Topic == p.Topic && m.Partition == p.Partition }); at >= 0 {
				leader = moves[at].To[0]
			}
			if led[p.Topic] == nil {
				led[p.Topic] = make([]int, 9)
			}
			led[p.Topic][leader]++
			led[""][leader]++
		}
		for topic, counts := range led {
			if uneven(counts) > 1 {
				t.Errorf("with %d busy partitions, the nodes lead %v of topic %q", busy, counts, topic)
			}
		}
	}
}
