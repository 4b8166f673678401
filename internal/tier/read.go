package tier

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// The methods of this file implement partition.Remote.

var errNotCached = errors.New("it is not in the cache")

func (s *Service) cachedIndex(ref manifest.Ref) (*manifest.Index, error) {
	if x, ok := s.indexes.peek(ref, 0); ok {
		return x, nil
	}
	return nil, errNotCached
}

// Read reads from the cache, or begins a download.
func (r *Replica) Read(m *manifest.Manifest, from, end int64, req partition.FetchRequest) (records log.Range, aborted []protocol.AbortedTransaction, next int64, _ error) {
	for o, err := range m.Roots.Objects(from, manifest.AnyTime, r.cachedIndex) {
		if o.From > from {
			return records, nil, o.From, nil
		}
		if err == nil {
			records, err = r.readCached(o.Ref, from, end, req)
		}
		if err != nil {
			return records, nil, from, r.demand(m, from)
		}
		if req.MaxBytes > record.HeaderBytes { // others look for one batch
			r.readAhead(m, o.End)
		}
		if req.Committed {
			aborted = abortedIn(o.Run, records)
		}
		return records, aborted, from, nil
	}
	return records, nil, m.LocalStart, nil
}

func (s *Service) readCached(ref manifest.Ref, from, end int64, req partition.FetchRequest) (log.Range, error) {
	e, ok := s.objects.peek(ref, inUseFor)
	if !ok {
		return log.Range{}, errNotCached
	}
	records, err := e.Read(from, end, req.MaxBytes, req.AtLeastOne, req.Again)
	if err != nil {
		s.discard(e)
	} else if records.EndOffset() >= ref.End {
		s.objects.peek(ref, 0)
	}
	return records, err
}

// discard removes a download whose file cannot be read. The store still has the object.
func (s *Service) discard(e *log.Excerpt) {
	s.objects.drop(func(cached *entry[*log.Excerpt]) bool { return cached.value == e })
}

func abortedIn(run *manifest.Index, records log.Range) (aborted []protocol.AbortedTransaction) {
	for _, a := range run.Aborted {
		if a.FirstOffset < records.EndOffset() && a.LastOffset >= records.FromOffset() {
			aborted = append(aborted, a)
		}
	}
	return aborted
}

// OffsetForTimestamp downloads only objects that have a record of that time or later.
func (r *Replica) OffsetForTimestamp(ctx context.Context, m *manifest.Manifest, ts, from, end int64) (found log.TimestampOffset, ok bool, _ error) {
	for o, err := range m.Essential("", from).Roots.Objects(from, ts, r.opener(ctx, m)) {
		if o.From >= end {
			break
		}
		if err == nil {
			found, ok, err = r.search(ctx, m, o.Ref, func(e *log.Excerpt) (log.TimestampOffset, bool, error) {
				return e.OffsetForTimestamp(ctx, ts, from, end)
			})
		}
		if err != nil {
			_ = r.demand(m, max(o.From, from)) // if that fails too, the status tells why
		}
		if ok || err != nil {
			return found, ok, err
		}
	}
	return found, false, nil
}

// MaxTimestamp downloads at most two objects: the one with from, whose largest timestamp may be deleted, and the best other one.
func (r *Replica) MaxTimestamp(ctx context.Context, m *manifest.Manifest, from, end int64) (log.TimestampOffset, bool, error) {
	best := log.TimestampOffset{Timestamp: -1}
	err := r.findLargest(ctx, m, m.Essential("", from).Roots, from, end, &best)
	return best, best.Timestamp >= 0, err
}

// findLargest improves best. It tries the most promising objects first. Of equal timestamps the first one counts.
func (r *Replica) findLargest(ctx context.Context, m *manifest.Manifest, refs manifest.Refs, from, end int64, best *log.TimestampOffset) error {
	better := func(ts, offset int64) bool {
		return ts > best.Timestamp || ts == best.Timestamp && offset < best.Offset
	}
	for _, ref := range slices.SortedStableFunc(slices.Values(refs.After(from)), func(a, b manifest.Ref) int { return cmp.Compare(b.MaxTime, a.MaxTime) }) {
		switch {
		case !better(ref.MaxTime, ref.From):
			return nil
		case ref.Level > 0:
			x, err := r.opener(ctx, m)(ref)
			if err == nil {
				err = r.findLargest(ctx, m, x.Refs, from, end, best)
			}
			if err != nil {
				return err
			}
		default:
			found, ok, err := r.search(ctx, m, ref, func(e *log.Excerpt) (log.TimestampOffset, bool, error) { return e.MaxTimestamp(ctx, from, end) })
			if err != nil {
				return err
			}
			if ok && better(found.Timestamp, found.Offset) {
				*best = found
			}
		}
	}
	return nil
}

// search downloads an object, and looks into it.
func (r *Replica) search(ctx context.Context, m *manifest.Manifest, ref manifest.Ref, find func(*log.Excerpt) (log.TimestampOffset, bool, error)) (log.TimestampOffset, bool, error) {
	r.objects.peek(ref, inUseFor)
	e, err := r.object(r.placeOf(m), ref).await(ctx)
	if err != nil {
		return log.TimestampOffset{}, false, err
	}
	found, ok, err := find(e)
	if err != nil && ctx.Err() == nil {
		r.discard(e)
	}
	return found, ok, err
}
