package jobs

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

const (
	// blockOffsets is how many offsets of a dead-letter topic one block covers.
	blockOffsets = 4096
	// maxBlocks limits an Index to 16 MiB, or 4 million dead letters. Blocks that have to go are read again when needed.
	maxBlocks = 1024
)

// An Index finds the offsets in a dead-letter topic at which a job's dead letter may be. It stores only a hash of
// the job's name for each offset, so it leaks nothing between users: each caller reads the candidate records with
// its own permissions. The zero value is empty. It is safe for concurrent use.
type Index struct {
	mu     sync.Mutex
	blocks map[blockKey]*block
	// reading has the blocks for which a caller reads. The channel is closed when that read ends.
	reading map[blockKey]chan struct{}
}

type logPartition struct {
	topic     [16]byte
	partition int32
}

type blockKey struct {
	logPartition
	number int64
}

// A block indexes a range of offsets. It is immutable, and is extended by replacing it.
type block struct {
	first int64
	// hashes holds one hash per offset, starting at first. It is 0 for an offset without a dead letter.
	hashes []uint32
	// lastOffset and lastTimestamp identify the last record that was read. They reveal when a forced election has
	// reused offsets for other records.
	lastOffset, lastTimestamp int64
}

func (b *block) end() int64 { return b.first + int64(len(b.hashes)) }

var indexSeed = maphash.MakeSeed()

// hashOf hashes a job's name and group. It never returns 0, which marks an offset without a dead letter.
func hashOf(name queuewire.JobName, group string) uint32 {
	type inGroup struct {
		name  queuewire.JobName
		group string
	}
	return max(1, uint32(maphash.Comparable(indexSeed, inGroup{name, group})))
}

func (x *Index) get(k blockKey) *block {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.blocks[k]
}

func (x *Index) put(k blockKey, b *block) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.blocks == nil {
		x.blocks = map[blockKey]*block{}
	}
	if x.blocks[k] == nil && len(x.blocks) == maxBlocks {
		for other := range x.blocks { // evict an arbitrary block
			delete(x.blocks, other)
			break
		}
	}
	x.blocks[k] = b
}

// takeOverAfter limits how long a caller waits for another caller's read, which a quota may be throttling.
const takeOverAfter = 500 * time.Millisecond

// claimRead ensures that concurrent callers read a block only once. It returns nil if another caller has done the read.
// Otherwise the caller must read the block and then call done.
func (x *Index) claimRead(ctx context.Context, k blockKey) (done func()) {
	x.mu.Lock()
	other := x.reading[k]
	x.mu.Unlock()
	if other != nil {
		timer := time.NewTimer(takeOverAfter)
		defer timer.Stop()
		select {
		case <-other:
			return nil
		case <-timer.C:
		case <-ctx.Done(): // then the read fails
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.reading[k] != other && ctx.Err() == nil {
		return nil
	}
	if x.reading == nil {
		x.reading = map[blockKey]chan struct{}{}
	}
	own := make(chan struct{})
	x.reading[k] = own
	return func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		if x.reading[k] == own {
			delete(x.reading, k)
		}
		close(own)
	}
}

// forget removes the blocks of a partition that end at or before an offset, and returns the last one that is left.
func (x *Index) forget(p logPartition, before int64) (last *block) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.blocks, func(k blockKey, b *block) bool {
		gone := k.logPartition == p && b.end() <= before
		if k.logPartition == p && !gone && (last == nil || b.first > last.first) {
			last = b
		}
		return gone
	})
	return last
}

// indexReader goes through the blocks of one partition for one caller.
type indexReader struct {
	*Index
	logPartition
	c   Cluster
	log *Log
}

// check forgets the blocks whose records the partition does not have any more.
func (r indexReader) check(ctx context.Context) error {
	extent := r.log.Partitions[r.partition]
	if extent.Err != nil {
		return extent.Err
	}
	last := r.forget(r.logPartition, extent.Start)
	if last == nil {
		return nil
	}
	fetched, err := r.c.Read(ctx, Fetch{Log: r.log, Partition: r.partition, Offset: last.lastOffset, Bytes: 1})
	if err != nil && !errors.Is(err, kerr.OffsetOutOfRange) && !errors.As(err, new(*UndecodableError)) {
		return err
	}
	if found := fetched.Records; len(found) == 0 || found[0].Offset != last.lastOffset || found[0].Timestamp.UnixMilli() != last.lastTimestamp {
		r.forget(r.logPartition, unbounded)
	}
	return nil
}

const unbounded = 1<<63 - 1

// plan returns the complete blocks and the offsets that remain to be read. It skips unindexed blocks whose dead letters
// are all finished.
func (r indexReader) plan(ctx context.Context) (complete []*block, unread []offsetRange, _ error) {
	extent := r.log.Partitions[r.partition]
	// open is the next range of unfinished dead letters.
	open := offsetRange{}
	for from := extent.Start; from < extent.End; {
		number := from / blockOffsets
		to := min((number+1)*blockOffsets, extent.End)
		b := r.get(blockKey{r.logPartition, number})
		if b == nil && from >= open.To {
			var err error
			if open, err = r.nextOpen(ctx, from); err != nil {
				return nil, nil, err
			}
		}
		switch {
		case b != nil && b.end() >= to:
			complete = append(complete, b)
		case b != nil:
			unread = append(unread, offsetRange{max(from, b.end()), to})
		case open.From < to:
			unread = append(unread, offsetRange{from, to})
		default:
			to = max(to, open.From-open.From%blockOffsets)
		}
		from = to
	}
	return complete, unread, nil
}

// nextOpen returns the first unfinished dead letters from an offset on.
func (r indexReader) nextOpen(ctx context.Context, from int64) (offsetRange, error) {
	runs, err := r.c.Runs(ctx, holderOf(r.log.Topic), queuewire.RunsOf{Partition: r.partition, From: from, Most: 1})
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		// Without a holder, no dead letter is finished.
		return offsetRange{from, unbounded}, nil
	case len(runs) == 0:
		return offsetRange{unbounded, unbounded}, err
	}
	return offsetRange{runs[0].First, runs[0].Last + 1}, err
}

// read completes and returns the block that covers the given offsets. Partial progress stays in the index after an
// error.
func (r indexReader) read(ctx context.Context, offsets offsetRange) (*block, error) {
	key := blockKey{r.logPartition, offsets.From / blockOffsets}
	start := max(key.number*blockOffsets, r.log.Partitions[r.partition].Start)
	b := &block{first: start}
	for {
		if known := r.get(key); known != nil && known.end() > b.end() { // another caller may be ahead
			b = known
		}
		if b.end() >= offsets.To {
			return b, nil
		}
		done := r.claimRead(ctx, key)
		if done == nil {
			continue
		}
		var err error
		b, err = r.extendBlock(ctx, key, b)
		if done(); err != nil {
			return nil, err
		}
	}
}

// extendBlock adds one fetch to a block.
func (r indexReader) extendBlock(ctx context.Context, key blockKey, b *block) (*block, error) {
	fetch := Fetch{Log: r.log, Partition: r.partition, Offset: b.end(), Bytes: ReadBytes}
	fetched, err := r.c.Read(ctx, fetch)
	switch broken, ok := errors.AsType[*UndecodableError](err); {
	case ok && broken.batch.To > fetch.Offset: // a client wrote that batch, so it has no dead letters
		fetched.Next = broken.batch.To
	case err != nil:
		return nil, err
	case fetched.Next <= fetch.Offset:
		return nil, fmt.Errorf("%s: the leader has no record there yet", fetch)
	}
	b = b.with(fetched, min(fetched.Next, (key.number+1)*blockOffsets))
	r.put(key, b)
	return b, nil
}

// with returns a copy of the block, extended with the fetched records before end.
func (b *block) with(fetched Fetched, end int64) *block {
	more := *b
	more.hashes = slices.Concat(b.hashes, make([]uint32, end-b.end()))
	for _, r := range fetched.Records {
		if r.Offset >= end {
			break
		}
		more.lastOffset, more.lastTimestamp = r.Offset, r.Timestamp.UnixMilli()
		if l, ok := LetterOf(r); ok {
			more.hashes[r.Offset-b.first] = hashOf(l.job, l.Queue.Group)
		}
	}
	return &more
}

// hashSet is the hashes of the jobs that a caller looks for.
type hashSet struct {
	all map[uint32]bool
	// maybe is a prefilter indexed by the low bits of a hash, because a million map lookups would be too slow.
	maybe [1 << 12]bool
}

func newHashSet(names []queuewire.JobName, group string) *hashSet {
	s := &hashSet{all: map[uint32]bool{}}
	for _, name := range names {
		h := hashOf(name, group)
		s.all[h] = true
		s.maybe[h%uint32(len(s.maybe))] = true
	}
	return s
}

// appendHits appends the offsets of a block that have one of the hashes.
func (s *hashSet) appendHits(hits []Span, partition int32, b *block) []Span {
	for i, h := range b.hashes {
		if s.maybe[h%uint32(len(s.maybe))] && s.all[h] {
			offset := b.first + int64(i)
			hits = append(hits, Span{partition, offset, offset})
		}
	}
	return hits
}
