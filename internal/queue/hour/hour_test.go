package hour

import (
	"fmt"
	"reflect"
	"testing"
	"time"
)

const start = 1_800_000_000

func TestManyGroupsGetFewerPointsOverTheWholeHour(t *testing.T) {
	groups := make([]Group, 2000)
	for i := range groups {
		groups[i] = Group{fmt.Sprintf("queue-number-%04d", i), Figures{Ready: float32(i)}}
	}
	var h Hour
	for at := int64(start); at <= start+4500; at += Step {
		if h.Add(Round{Point{At: at}, groups}); h.bytes > MaxBytes {
			t.Fatalf("it takes %d bytes", h.bytes)
		}
	}
	points := h.Points("queue-number-0007")
	first, last := points[0], points[len(points)-1]
	if last.At != start+4500 || last.Ready != 7 || first.At < last.At-seconds || first.At > last.At-seconds+holds {
		t.Errorf("the points go from %+v to %+v", first, last)
	}
	if sums := Sum([][]Point{points}, time.Unix(last.At, 0), true); int64(len(sums)) != (last.At-first.At)/Step+1 {
		t.Errorf("%d points leave gaps: they give %d steps", len(points), len(sums))
	}
}

func TestAClockThatIsSetBackKeepsThePointsInOrder(t *testing.T) {
	var h Hour
	for _, at := range []int64{start, start + 10, start + 20, start + 5} {
		h.Add(Round{Total: Point{At: at}})
	}
	if got := h.Points(""); !reflect.DeepEqual(got, []Point{{At: start}, {At: start + 5}}) {
		t.Errorf("the points are %+v", got)
	}
}

func TestSum(t *testing.T) {
	point := func(after int64, ready, oldest float32) Point {
		return Point{At: start + after, Figures: Figures{Ready: ready, Oldest: oldest}}
	}
	nodes := [][]Point{{point(-1, 1, 5), point(9, 2, 6)}, {point(3, 10, 4), point(13, 20, 9)}}
	now := time.Unix(start+15, 0)
	want := []Point{point(0, 1, 5), point(10, 12, 6), point(20, 22, 9)}
	want[0].NodeMissing = true
	if got := Sum(nodes, now, false); !reflect.DeepEqual(got, want) {
		t.Errorf("the sum is %+v", got)
	}
	if got, want := Sum(nodes, now, true), []Point{point(0, 1, 5), point(10, 2, 6), point(20, 20, 9)}; !reflect.DeepEqual(got, want) {
		t.Errorf("a group that has moved to another node has %+v", got)
	}
	got := Sum(nodes, now.Add(30*time.Minute), false)
	if old, present := got[len(got)-2], got[len(got)-1]; old.At > start+13+holds || !present.Incomplete || !present.NodeMissing {
		t.Errorf("old points count until %+v, and the present is %+v", old, present)
	}
}

func TestSumNeedsEachCoordinatorOnce(t *testing.T) {
	node := func(coordinated int, incomplete bool) []Point {
		return []Point{{At: start, Figures: Figures{Incomplete: incomplete}, Coordinated: coordinated, Coordinators: 3}}
	}
	for name, c := range map[string]struct {
		nodes      [][]Point
		incomplete bool
	}{
		"all":                        {[][]Point{node(1, false), node(2, false)}, false},
		"a node was taken over":      {[][]Point{node(1, false), node(2, false), nil}, false},
		"a node was not taken over":  {[][]Point{node(1, false), node(1, false), nil}, true},
		"a coordinator has moved":    {[][]Point{node(2, false), node(2, false)}, true},
		"a group cannot be measured": {[][]Point{node(1, true), node(2, false)}, true},
	} {
		if got := Sum(c.nodes, time.Unix(start, 0), false); len(got) != 1 || got[0].Incomplete != c.incomplete {
			t.Errorf("%s: the sum is %+v", name, got)
		}
	}
}
