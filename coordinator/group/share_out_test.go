package group

import (
	"fmt"
	"slices"
	"testing"
)

// Whatever members come and go: each partition has two readers, or as many as there are, all
// have the same number, or one more, and who stays keeps what it can.
func TestShareOut(t *testing.T) {
	topic := [16]byte{1}
	for _, partitions := range []int{1, 2, 3, 4, 7, 12, 100} {
		var readers []*shareMember
		counts := []int{1, 2, 3, 2, 3, 4, 5, 6, 7, 8, 20, 19, 13, 6, 2, 4, 1, 50, 49, 1}
		for step, n := range counts {
			what := fmt.Sprintf("%d partitions, %v readers", partitions, counts[:step+1])
			stayed := min(n, len(readers))
			readers = readers[len(readers)-stayed:] // the oldest leave
			for len(readers) < n {
				readers = append(readers, &shareMember{id: fmt.Sprint(step, len(readers))})
			}
			out := shareOut(readers, topic, partitions)
			of := make([]int, partitions)
			var each []int
			gained, lost := 0, 0
			for i, has := range out {
				if len(has) == 0 || !slices.IsSorted(has) || len(slices.Compact(slices.Clone(has))) != len(has) {
					t.Fatalf("%s: one reads %v", what, has)
				}
				each = append(each, len(has))
				had := readers[i].partitions.of(topic).partitions
				for _, p := range has {
					of[p]++
					if i < stayed && !slices.Contains(had, p) {
						gained++
					}
				}
				for _, p := range had {
					if !slices.Contains(has, p) {
						lost++
					}
				}
				readers[i].partitions = partitionSet{{id: topic, partitions: has}}
			}
			if slices.Min(of) < min(n, leastReaders) || slices.Max(of)-slices.Min(of) > 1 || slices.Max(each)-slices.Min(each) > 1 {
				t.Errorf("%s: partitions have %v readers, readers %v partitions", what, of, each)
			}
			// Who stays gives up something or takes something more, and seldom both.
			if both := min(gained, lost); both > len(out)/2+partitions/10 {
				t.Errorf("%s: those that stayed gained %d partitions and lost %d", what, gained, lost)
			}
			if again := shareOut(readers, topic, partitions); fmt.Sprint(again) != fmt.Sprint(out) {
				t.Errorf("%s: %v becomes %v, though nothing has changed", what, out, again)
			}
		}
	}
}

// If a worker is killed, several others have its partitions.
func TestShareOutHasManyHeirs(t *testing.T) {
	topic := [16]byte{1}
	var readers []*shareMember
	for i := range 8 {
		readers = append(readers, &shareMember{id: fmt.Sprint(i)})
	}
	out := shareOut(readers, topic, 24)
	for i, mine := range out {
		heirs := 0
		for j, theirs := range out {
			if j != i && slices.ContainsFunc(theirs, func(p int32) bool { return slices.Contains(mine, p) }) {
				heirs++
			}
		}
		if heirs < 2 {
			t.Errorf("reader %d shares %v with %d others: %v", i, mine, heirs, out)
		}
	}
}

// Members do not read thousands of partitions only so that each has two readers.
func TestShareOutOfThousands(t *testing.T) {
	const partitions = 5000
	for n, want := range map[int]int{1: partitions, 2: partitions / 2, 9: (partitions + 8) / 9, 10: partitions / 5, 100: partitions / 50} {
		var readers []*shareMember
		for i := range n {
			readers = append(readers, &shareMember{id: fmt.Sprint(i)})
		}
		most := 0
		for _, has := range shareOut(readers, [16]byte{1}, partitions) {
			most = max(most, len(has))
		}
		if most != want {
			t.Errorf("%d readers of %d partitions: one reads %d, want %d", n, partitions, most, want)
		}
	}
}

func BenchmarkShareOut(b *testing.B) {
	for _, n := range []struct{ readers, partitions int }{{4, 4}, {16, 100}, {200, 5000}, {1000, 5000}} {
		b.Run(fmt.Sprintf("readers=%d/partitions=%d", n.readers, n.partitions), func(b *testing.B) {
			topic := [16]byte{1}
			var readers []*shareMember
			for i := range n.readers {
				readers = append(readers, &shareMember{id: fmt.Sprint(i)})
			}
			for i, has := range shareOut(readers, topic, n.partitions) {
				readers[i].partitions = partitionSet{{id: topic, partitions: has}}
			}
			for b.Loop() {
				shareOut(readers[1:], topic, n.partitions)
			}
		})
	}
}

// In a paced group no member is idle while jobs wait in a partition of others.
func TestShareOutPaced(t *testing.T) {
	readers := []*shareMember{{id: "a"}, {id: "b"}, {id: "c"}}
	if got := fmt.Sprint(shareOutPaced(readers, [16]byte{1}, 4)); got != "[[0 1 2 3] [0 1 2 3] [0 1 2 3]]" {
		t.Errorf("three members read %s", got)
	}
	if got := len(shareOutPaced(readers, [16]byte{1}, 300)[0]); got != 200 {
		t.Errorf("a member reads %d of 300 partitions", got)
	}
}
