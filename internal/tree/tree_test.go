package tree

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// TestTreeIsAMap does the same to a tree and a map, and looks at older trees
// again at the end.
func TestTreeIsAMap(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		tr := New[string, int](strings.Compare)
		model := map[string]int{}
		type version struct {
			tr    Map[string, int]
			model map[string]int
		}
		var versions []version
		key := rapid.StringMatching(`[a-e]{1,3}`)
		for step := range rapid.IntRange(0, 200).Draw(t, "steps") {
			k := key.Draw(t, "key")
			if rapid.IntRange(0, 2).Draw(t, "op") == 0 {
				tr = Without(tr, k)
				delete(model, k)
			} else {
				tr = With(tr, k, step)
				model[k] = step
			}
			if step%20 == 0 {
				versions = append(versions, version{tr, maps.Clone(model)})
			}
			checkBalance(t, tr.root)
		}
		for _, v := range append(versions, version{tr, model}) {
			checkTree(t, v.tr, v.model, key.Draw(t, "from"))
		}
	})
}

func checkTree(t *rapid.T, tr Map[string, int], model map[string]int, low string) {
	if Len(tr) != len(model) || !maps.Equal(maps.Collect(All(tr)), model) {
		t.Fatalf("the tree holds %v, want %v", maps.Collect(All(tr)), model)
	}
	var keys []string
	for k, v := range All(tr) {
		keys = append(keys, k)
		if got, ok := Get(tr, k); !ok || got != v {
			t.Fatalf("get %q: %d, %v, want %d", k, got, ok, v)
		}
	}
	if !slices.IsSorted(keys) {
		t.Fatalf("out of order: %v", keys)
	}
	at, _ := slices.BinarySearch(keys, low)
	var from []string
	for k := range From(tr, low) {
		from = append(from, k)
	}
	if !slices.Equal(from, keys[at:]) {
		t.Fatalf("from %q: %v, want %v", low, from, keys[at:])
	}
	for range From(tr, low) {
		break
	}
}

func checkBalance(t *rapid.T, n *node[string, int]) {
	if n == nil {
		return
	}
	l, r := size(n.left), size(n.right)
	if n.size != l+r+1 || l+1 > delta*(r+1) || r+1 > delta*(l+1) {
		t.Fatalf("a node of %d entries has %d to the left and %d to the right", n.size, l, r)
	}
	checkBalance(t, n.left)
	checkBalance(t, n.right)
}

// The differences of two trees have all keys that were changed, and few others.
func TestTreeDifferences(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old := New[int, int](cmp.Compare[int])
		for k := range rapid.IntRange(0, 1000).Draw(t, "size") {
			old = With(old, 2*k, 0)
		}
		now, changes := old, rapid.SliceOfN(rapid.IntRange(-5, 2005), 0, 5).Draw(t, "keys")
		for _, k := range changes {
			if now = With(now, k, 1); rapid.Bool().Draw(t, "removed") {
				now = Without(now, k)
			}
		}
		got := slices.Collect(Differences(now, old))
		if !slices.IsSorted(got) || len(slices.Compact(slices.Clone(got))) != len(got) || len(got) > 40*len(changes) {
			t.Fatalf("%d changes give %v", len(changes), got)
		}
		for _, k := range changes {
			a, was := Get(old, k)
			if b, is := Get(now, k); (a != b || was != is) && !slices.Contains(got, k) {
				t.Fatalf("%d is not in %v", k, got)
			}
		}
	})
}
