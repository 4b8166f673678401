package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/fanfold/fanfold/internal/backup/backupwire"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// copyMemory limits the batches that are read and not yet stored.
const copyMemory = 4 * backupwire.MaxReadBytes

// copier copies the batches of one cut. Each partition is read in order, and its objects are written side by side.
type copier struct {
	*creation
	cut    *cut
	stored map[blob]bool // before it began
	memory *semaphore.Weighted
	puts   sync.WaitGroup
	fail   context.CancelCauseFunc

	began         time.Time
	read, written atomic.Int64
}

func (c *creation) copy(ctx context.Context, k *cut) (err error) {
	cp := &copier{creation: c, cut: k, memory: semaphore.NewWeighted(copyMemory), began: time.Now()}
	var keeping sync.WaitGroup
	defer keeping.Wait()
	ctx, cp.fail = context.WithCancelCause(ctx)
	defer cp.fail(nil)
	for _, node := range k.taken.Nodes {
		keeping.Go(func() { cp.fail(k.keep(ctx, node)) })
	}
	if cp.stored, err = storedBlobs(ctx, c.store); err != nil {
		return err
	}
	c.progress.Done.Store(0)
	c.progress.Total.Store(0)
	for _, p := range k.Parts {
		for _, s := range p.Segments {
			c.progress.Total.Add(s.Bytes)
		}
	}
	wait.Each(k.Parts, requestsAtOnce, func(p *part) error {
		err := cp.copyPart(ctx, p)
		if err == nil {
			err = cp.copyTiered(ctx, p)
		}
		if err != nil {
			cp.fail(fmt.Errorf("copy %s: %w", k.nameOf(p), err))
		}
		return nil
	})
	cp.puts.Wait()
	c.added += cp.written.Load()
	return context.Cause(ctx)
}

func (c *copier) copyPart(ctx context.Context, p *part) error {
	var plain []object
	compacted := map[backupwire.Segment][]object{}
	for _, s := range c.earlier[p.PartitionID] {
		there := slices.DeleteFunc(slices.Clone(s.Objects), func(o object) bool { return c.Full || !c.stored[o.blob] })
		if s.Compacted {
			compacted[s.Segment] = there
		} else {
			plain = append(plain, there...)
		}
	}
	plain, err := c.stillInLog(ctx, p, slices.Compact(plain))
	for i := 0; i < len(p.Segments) && err == nil; i++ {
		// Replicas compact at their own times. So the objects of a compacted segment serve only that very segment.
		if s := &p.Segments[i]; s.Compacted {
			err = c.copySegment(ctx, p, s, compacted[s.Segment])
		} else {
			err = c.copySegment(ctx, p, s, plain)
		}
	}
	return err
}

// stillInLog returns the objects of an earlier backup that have the log's batches. A recovery or a restore may have given
// their offsets to other records since. If the last batch of an object is in the log, all before it are too.
func (c *copier) stillInLog(ctx context.Context, p *part, objects []object) ([]object, error) {
	for i, o := range slices.Backward(objects) {
		at := sort.Search(len(p.Segments), func(i int) bool { return p.Segments[i].EndOffset >= o.End })
		if at == len(p.Segments) || p.Segments[at].Compacted || o.End <= p.logStart {
			continue
		}
		batch, err := c.cut.read(ctx, p, o.End-1, p.Segments[at].EndOffset, 1)
		if err != nil || hashOf(batch[:min(len(batch), record.HeaderBytes)]) != o.Last {
			return nil, err
		}
		return objects[:i+1], nil
	}
	return nil, nil
}

// copySegment gives a segment its objects: earlier ones where there are any, and new ones between them.
func (c *copier) copySegment(ctx context.Context, p *part, s *segment, earlier []object) error {
	left := s.Bytes
	for from := max(s.BaseOffset, p.logStart); from < s.EndOffset; {
		o := object{From: s.EndOffset}
		if next := sort.Search(len(earlier), func(i int) bool { return earlier[i].End > from }); next < len(earlier) {
			o = earlier[next]
		}
		if o.From > from {
			var err error
			if o, err = c.copyObject(ctx, p, s, from, min(o.From, s.EndOffset)); err != nil {
				return err
			}
		}
		if o.Bytes > 0 {
			s.Objects = append(s.Objects, o)
		}
		done := min(o.Bytes, left)
		c.progress.Done.Add(done)
		from, left = o.End, left-done
	}
	c.progress.Done.Add(left)
	return nil
}

// copyObject reads the next batches, and begins to write them. The object is empty if compaction has left none.
func (c *copier) copyObject(ctx context.Context, p *part, s *segment, from, end int64) (object, error) {
	room := min(max(s.Bytes, copyMemory/requestsAtOnce), backupwire.MaxReadBytes)
	if err := cmp.Or(c.lock.check(), c.memory.Acquire(ctx, room)); err != nil {
		return object{}, err
	}
	data, err := c.cut.read(ctx, p, from, end, int(room))
	if err != nil {
		return object{}, err // the whole copy ends, so nobody needs the room
	}
	o, err := newObject(p, s, from, end, data)
	if err != nil {
		_, _ = askNode(ctx, c.cut.client, p.node, backupwire.Call{Verb: backupwire.Doubt, Of: p.PartitionID}) // the next attempt asks again
		return o, passingError{fmt.Errorf("node %d has sent damaged records from offset %d on, and checks its replica; if there is another one, that takes over: %w", p.node, from, err)}
	}
	c.puts.Go(func() {
		defer c.memory.Release(room)
		c.pace(ctx, o.Bytes)
		if o.Bytes == 0 || c.stored[o.blob] && !c.Full { // an interrupted run may have written it
			return
		}
		if err := c.store.Put(ctx, o.Key, data); err != nil {
			c.fail(err)
			return
		}
		c.written.Add(o.Bytes)
	})
	return o, nil
}

// pace waits until the limit of the rate allows some more bytes.
func (c *copier) pace(ctx context.Context, bytes int64) {
	if c.BytesPerSecond > 0 {
		seconds := float64(c.read.Add(bytes)) / float64(c.BytesPerSecond)
		wait.For(ctx, time.Duration(seconds*float64(time.Second))-time.Since(c.began))
	}
}

// newObject checks the batches that were read from an offset on, and describes them.
func newObject(p *part, s *segment, from, end int64, data []byte) (object, error) {
	o := object{From: from, End: from}
	var last []byte
	err := log.EachBatch(data, func(h *record.Header, batch []byte) error {
		overlaps := h.BaseOffset < o.End && (last != nil || h.NextOffset() <= from)
		if overlaps || h.BaseOffset > o.End && !s.Compacted || h.NextOffset() > end {
			return fmt.Errorf("a batch has offset %d, expected %d", h.BaseOffset, o.End)
		}
		o.From, o.End, last = min(o.From, h.BaseOffset), h.NextOffset(), batch
		return record.CheckCRC(batch)
	})
	switch {
	case err != nil:
		return o, err
	case last != nil:
		o.blob, o.Last = newBlob(p.objectName(o.From), data), hashOf(last[:record.HeaderBytes])
	case s.Compacted:
		o.End = end
	default:
		return o, fmt.Errorf("there is no batch before offset %d", end)
	}
	return o, nil
}
