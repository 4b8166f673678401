package history

import "slices"

const (
	chunkBits  = 8
	chunkSize  = 1 << chunkBits
	cacheSlots = 64
)

// table is a sparse array. It needs little memory if its indexes come in runs.
type table[T any] struct {
	chunks map[uint64]*[chunkSize]T
	cache  [cacheSlots]struct {
		key   uint64
		chunk *[chunkSize]T
	}
}

// at returns the cell i. If it is missing, it is created.
func (t *table[T]) at(i uint64) *T {
	key := i >> chunkBits
	slot := &t.cache[(key^key>>32)%cacheSlots]
	if slot.chunk == nil || slot.key != key {
		chunk := t.chunks[key]
		if chunk == nil {
			if t.chunks == nil {
				t.chunks = map[uint64]*[chunkSize]T{}
			}
			chunk = new([chunkSize]T)
			t.chunks[key] = chunk
		}
		slot.key, slot.chunk = key, chunk
	}
	return &slot.chunk[i%chunkSize]
}

// all yields the cells of all chunks in their order, used or not.
func (t *table[T]) all(yield func(uint64, *T) bool) {
	keys := make([]uint64, 0, len(t.chunks))
	for key := range t.chunks {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		chunk := t.chunks[key]
		for i := range chunk {
			if !yield(key<<chunkBits|uint64(i), &chunk[i]) {
				return
			}
		}
	}
}

// frontier is a limit that rises with time. An answer shows it, and every request that
// starts after that answer must agree with it.
type frontier struct {
	points []point // both fields rise
}

type point struct{ end, bound int64 }

// keptPoints is how many rises are remembered. A request that started before the oldest one
// is checked less strictly than possible.
const keptPoints = 1 << 12

// raise notes that an answer at the time end showed bound. The times must rise.
func (f *frontier) raise(end, bound int64) {
	if n := len(f.points); n > 0 && f.points[n-1].bound >= bound {
		return
	}
	if len(f.points) >= 2*keptPoints {
		f.points = slices.Delete(f.points, 0, len(f.points)-keptPoints)
	}
	f.points = append(f.points, point{end, bound})
}

// before returns the bound for a request that started at that time.
func (f *frontier) before(start int64) int64 {
	if n := len(f.points); n > 0 && f.points[n-1].end < start {
		return f.points[n-1].bound
	}
	i, _ := slices.BinarySearchFunc(f.points, start, func(p point, start int64) int {
		if p.end < start {
			return -1
		}
		return 1
	})
	if i == 0 {
		return 0
	}
	return f.points[i-1].bound
}

// last returns the bound for a request that starts after everything else.
func (f *frontier) last() int64 {
	if n := len(f.points); n > 0 {
		return f.points[n-1].bound
	}
	return 0
}
