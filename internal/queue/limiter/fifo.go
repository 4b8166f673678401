package limiter

// fifo holds numbered items, in the groups in which they are stored: one group for each record of
// the topic. The number of its first item names a record. Memory is allocated and freed in chunks, so
// millions of items are never copied.
type fifo[T any] struct {
	chunks     []*chunk[T]
	skip       int   // items of the first chunk that are gone
	first, end int64 // the number of the oldest item, and of the next one
}

const chunkItems = 1024

type chunk[T any] struct {
	items []T
	opens [chunkItems / 64]uint64 // a bit for each item that is the first of its record
}

func (f *fifo[T]) len() int { return int(f.end - f.first) }

func (f *fifo[T]) place(number int64) (c *chunk[T], i int) {
	i = f.skip + int(number-f.first)
	return f.chunks[i/chunkItems], i % chunkItems
}

func (f *fifo[T]) at(number int64) *T {
	c, i := f.place(number)
	return &c.items[i]
}

// push adds an item. opens says that it begins a record.
func (f *fifo[T]) push(item T, opens bool) {
	if n := len(f.chunks); n == 0 {
		f.chunks = append(f.chunks, &chunk[T]{})
	} else if len(f.chunks[n-1].items) == chunkItems {
		f.chunks = append(f.chunks, &chunk[T]{items: make([]T, 0, chunkItems)})
	}
	c, i := f.place(f.end)
	if c.items = append(c.items, item); opens {
		c.opens[i/64] |= 1 << (i % 64)
	}
	f.end++
}

// popRecord removes the items of the oldest record. gone gets each one, and may be nil.
func (f *fifo[T]) popRecord(gone func(*T)) {
	for {
		if gone != nil {
			gone(f.at(f.first))
		}
		f.first++
		if f.skip++; f.len() == 0 {
			f.chunks, f.skip = nil, 0
			return
		}
		if f.skip == chunkItems {
			f.chunks[0] = nil
			f.chunks, f.skip = f.chunks[1:], 0
		}
		if c, i := f.place(f.first); c.opens[i/64]&(1<<(i%64)) != 0 {
			return
		}
	}
}

// replay prepares for the record with that number, or applies its tombstone. Records are deleted in
// their order. So if compaction has left a gap before a record, all earlier ones are deleted too.
func (f *fifo[T]) replay(number int64, tombstone bool, gone func(*T)) {
	for f.len() > 0 && (tombstone && f.first <= number || !tombstone && f.end != number) {
		f.popRecord(gone)
	}
	if f.len() == 0 && !tombstone {
		f.first, f.end = number, number
	}
}
