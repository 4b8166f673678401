package results

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/binread"
)

const (
	// blockRecords is how many offsets of a results partition one block covers.
	blockRecords = 4096
	// MaxDetailedBlocks limits the job lists of all partitions of a node to 64 MiB, which is 16 million results.
	MaxDetailedBlocks = 4096
)

// Index finds results in the partitions that a node leads. It is safe for concurrent use.
type Index struct {
	mu struct {
		sync.Mutex
		partitions map[Key]*partitionIndex
		// detailed is a ring of the blocks that have a job list. The oldest list is dropped first.
		detailed []*block
		next     int
	}
}

// Key identifies a partition of a results topic.
type Key struct {
	Topic     [16]byte
	Partition int32
}

// NewIndex returns an empty index that keeps the job lists of at most that many blocks.
func NewIndex(detailedBlocks int) *Index {
	x := &Index{}
	x.mu.partitions = map[Key]*partitionIndex{}
	x.mu.detailed = make([]*block, detailedBlocks)
	return x
}

// partitionIndex is valid for one leader epoch, in which the log cannot be truncated. Index.mu guards it.
type partitionIndex struct {
	epoch  int32
	first  int64    // the number of blocks[0]
	blocks []*block // up to the end of the log
}

// A block summarizes a range of offsets. Jobs finish roughly in order, so a search can skip most blocks by their summary,
// and does not need their job lists.
type block struct {
	// jobs has the low bits of each record's job offset. It is nil before the block is read, and once the list is dropped.
	// Its elements are guarded by reading.
	jobs atomic.Pointer[[blockRecords]uint32]

	// reading is a lock that guards the following fields. It is held while the block is read, and a waiter can give up.
	reading chan struct{}
	// The summary covers the records below summarized, and the job list those below listed.
	summarized, listed int64
	// lowest and highest bound the records' job offsets, and logEnd is their highest Record.LogEnd.
	lowest, highest, logEnd int64
}

// Retain frees the index of each partition for which keep returns false.
func (x *Index) Retain(keep func(Key) bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.mu.partitions, func(k Key, _ *partitionIndex) bool { return !keep(k) })
}

// blocksOf returns the blocks that cover the offsets from start to end, and the number of the first.
func (x *Index) blocksOf(k Key, epoch int32, start, end int64) (blocks []*block, first int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	p := x.mu.partitions[k]
	if p == nil || p.epoch != epoch {
		p = &partitionIndex{epoch: epoch}
		x.mu.partitions[k] = p
	}
	if deleted := start/blockRecords - p.first; deleted > 0 {
		p.blocks = p.blocks[min(deleted, int64(len(p.blocks))):]
		p.first += deleted
	}
	for (p.first+int64(len(p.blocks)))*blockRecords < end {
		p.blocks = append(p.blocks, &block{reading: make(chan struct{}, 1), lowest: math.MaxInt64, highest: -1})
	}
	return p.blocks, p.first
}

// listOf returns a block's job list. A new list takes the place of the oldest one. The caller holds b.reading.
func (x *Index) listOf(b *block) *[blockRecords]uint32 {
	if list := b.jobs.Load(); list != nil {
		return list
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if oldest := x.mu.detailed[x.mu.next]; oldest != nil {
		oldest.jobs.Store(nil)
	}
	x.mu.detailed[x.mu.next] = b
	x.mu.next = (x.mu.next + 1) % len(x.mu.detailed)
	list := new([blockRecords]uint32)
	b.jobs.Store(list)
	b.listed = 0
	return list
}

// Find returns the newest result of the job at an offset of a topic, or nil. It searches from the end of the log, so
// recent jobs are found at once even by a new leader. If ctx ends first, the next call continues the reading.
func (x *Index) Find(ctx context.Context, k Key, l Log, topic [16]byte, job int64) (*Record, error) {
	start := l.LogStartOffset()
	end := l.HighWatermark()
	blocks, first := x.blocksOf(k, l.LeaderEpoch(), start, end)
	for i, b := range slices.Backward(blocks) {
		base := (first + int64(i)) * blockRecords
		offsets := span{max(base, start), min(base+blockRecords, end)}
		candidates, predatesJob, err := x.search(ctx, l, b, offsets, job)
		if err != nil {
			return nil, err
		}
		for _, offset := range slices.Backward(candidates) {
			var found *Record
			_, err := scan(ctx, l, span{offset, offset + 1}, func(_ int64, header, value []byte) { found = Parse(header, value) })
			if err != nil || found != nil && found.Offset == job && found.Topic == topic {
				return found, err
			}
		}
		// The last block may hold nothing but a late write of the job's former leader, whose log was shorter.
		if predatesJob && offsets.to == base+blockRecords {
			break
		}
	}
	return nil, nil
}

// search returns the offsets in a block that may have a job's result. predatesJob is true if all its results were
// written before the job was published.
func (x *Index) search(ctx context.Context, l Log, b *block, offsets span, job int64) (candidates []int64, predatesJob bool, err error) {
	select {
	case b.reading <- struct{}{}:
		defer func() { <-b.reading }()
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
	if b.summarized < offsets.to || b.lowest <= job && job <= b.highest {
		list := x.listOf(b)
		if err := b.read(ctx, l, list, offsets); err != nil {
			return nil, false, err
		}
		for offset := offsets.from; offset < offsets.to; offset++ {
			if list[offset%blockRecords] == uint32(job) {
				candidates = append(candidates, offset)
			}
		}
	}
	return candidates, b.highest >= 0 && b.logEnd <= job, nil
}

// read brings the summary and the job list up to date. The caller holds b.reading.
func (b *block) read(ctx context.Context, l Log, list *[blockRecords]uint32, offsets span) (err error) {
	offsets.from = max(offsets.from, b.listed)
	b.listed, err = scan(ctx, l, offsets, func(offset int64, header, _ []byte) {
		if job, logEnd, ok := readOffsets(&binread.Reader{Rest: header}); ok {
			list[offset%blockRecords] = uint32(job)
			b.lowest = min(b.lowest, job)
			b.highest = max(b.highest, job)
			b.logEnd = max(b.logEnd, logEnd)
		}
	})
	b.summarized = max(b.summarized, b.listed)
	return err
}
