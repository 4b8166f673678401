package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/semaphore"

	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/text/units"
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

	existing  map[string]bool // the keys of stored
	storeDown sync.Map        // the error of a node whose tiered store has failed, by its id
	gaps      sync.Mutex      // guards part.Gaps

	began         time.Time
	read, written atomic.Int64
}

func (c *creation) copy(ctx context.Context, k *cut) (err error) {
	cp := &copier{creation: c, cut: k, memory: semaphore.NewWeighted(copyMemory), began: time.Now()}
	ctx, stop := k.kept(ctx)
	defer stop()
	ctx, cp.fail = context.WithCancelCause(ctx)
	defer cp.fail(nil)
	if err := cp.listStored(ctx); err != nil {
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
		p.joinGaps()
		if err != nil {
			cp.fail(fmt.Errorf("copy %s: %w", k.nameOf(p), err))
		}
		return nil
	})
	cp.puts.Wait()
	c.added += cp.written.Load()
	return context.Cause(ctx)
}

func (c *copier) listStored(ctx context.Context) (err error) {
	c.stored, err = storedBlobs(ctx, c.store)
	c.existing = map[string]bool{}
	archived := 0
	for b, readable := range c.stored {
		c.existing[b.Key] = true
		if !readable {
			archived++
		}
	}
	if archived > 0 {
		c.progress.note("%s has archived %s; this backup copies their records again. Let no rule archive objects there", c.store, units.Plural(int64(archived), "object"))
	}
	return err
}

// has reports whether an object need not be written.
func (c *copier) has(b blob) bool { return c.stored[b] && !c.Full && c.damaged[b] == nil }

// nameBlob gives an object the key of the one that it replaces, which mends the older backups too, if the store allows that.
func (c *copier) nameBlob(name string, data []byte) blob {
	b := newBlob(name, data)
	if c.noOverwriting.Load() && c.existing[b.Key] && !c.has(b) {
		return newBlob(fmt.Sprint(name, "-again", c.cut.taken.ID), data)
	}
	return b
}

func (c *copier) put(ctx context.Context, b blob, data []byte) error {
	c.pace(ctx, b.Bytes)
	err := c.store.Put(ctx, b.Key, data)
	if errors.Is(err, objectstore.ErrRefused) && c.existing[b.Key] {
		c.noOverwriting.Store(true)
		return passingError{err}
	}
	if err == nil {
		c.written.Add(b.Bytes)
	}
	return err
}

// isUnreadable reports whether a node works, and cannot read some records.
func isUnreadable(err error) bool {
	return errors.Is(err, kerr.KafkaStorageError) || errors.Is(err, kerr.CorruptMessage) || errors.Is(err, errDamagedRecords)
}

var errDamagedRecords = errors.New("damaged records")

// leaveOut makes a gap of records that several cuts in a row could not read. Otherwise it returns the failure.
func (c *copier) leaveOut(p *part, g gap, failure error) error {
	if !c.AllowGaps || c.unreadable < attemptsBeforeGaps || !isUnreadable(failure) {
		return failure
	}
	c.gaps.Lock()
	defer c.gaps.Unlock()
	p.Gaps = append(p.Gaps, g)
	return nil
}

func (c *copier) copyPart(ctx context.Context, p *part) error {
	var plain []object
	compacted := map[backupwire.Segment][]object{}
	for _, s := range c.earlier[p.PartitionID] {
		if s.Compacted {
			compacted[s.Segment] = s.Objects
		} else {
			plain = append(plain, s.Objects...)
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
		if isUnreadable(err) { // an earlier object may tell
			continue
		}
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
		if o.From > from || !c.has(o.blob) {
			end := min(o.End, s.EndOffset) // the same batches give a lost object its old key
			if o.From > from {
				end = min(o.From, s.EndOffset)
			}
			var err error
			if o, err = c.copyObject(ctx, p, s, from, end); err != nil {
				if err := c.leaveOut(p, gap{from, end, err.Error()}, err); err != nil {
					return err
				}
				o = object{End: end}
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
	o, data, err := c.readObject(ctx, p, s, from, end, int(room))
	if err != nil {
		c.memory.Release(room)
		return o, err
	}
	c.puts.Go(func() {
		defer c.memory.Release(room)
		if o.Bytes == 0 || c.has(o.blob) { // an interrupted run may have written it
			c.pace(ctx, o.Bytes)
		} else if err := c.put(ctx, o.blob, data); err != nil {
			c.fail(err)
		}
	})
	return o, nil
}

// readObject returns an object with the bytes to store.
func (c *copier) readObject(ctx context.Context, p *part, s *segment, from, end int64, maxBytes int) (o object, data []byte, err error) {
	if data, err = c.cut.read(ctx, p, from, end, maxBytes); err != nil {
		return o, nil, err
	}
	if o, err = newObject(s, from, end, data); err != nil {
		_, _ = askNode(ctx, c.cut.client, p.node, backupwire.Call{Verb: backupwire.Doubt, Of: p.PartitionID}) // the next attempt asks again
		return o, nil, passingError{fmt.Errorf("node %d has sent %w from offset %d on, and checks its replica; if there is another one, that takes over: %w", p.node, errDamagedRecords, from, err)}
	}
	if len(data) > 0 {
		data, err = c.Recipients.seal(data)
		o.blob = c.nameBlob(p.objectName(o.From), data)
	}
	return o, data, err
}

// pace waits until the limit of the rate allows some more bytes.
func (c *copier) pace(ctx context.Context, bytes int64) {
	if c.BytesPerSecond > 0 {
		seconds := float64(c.read.Add(bytes)) / float64(c.BytesPerSecond)
		wait.For(ctx, time.Duration(seconds*float64(time.Second))-time.Since(c.began))
	}
}

// newObject checks the batches that were read from an offset on, and describes them.
func newObject(s *segment, from, end int64, data []byte) (object, error) {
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
		o.Last = hashOf(last[:record.HeaderBytes])
	case s.Compacted:
		o.End = end
	default:
		return o, fmt.Errorf("there is no batch before offset %d", end)
	}
	return o, nil
}
