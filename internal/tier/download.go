package tier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

const (
	// leastCachedBytes is what a small object counts in the cache, which limits the number of files.
	leastCachedBytes = 256 << 10
	// cachedFor is how long a download that nobody reads takes space on the disk.
	cachedFor = 5 * time.Minute
	// objectsAhead is how many objects are downloaded in advance for a reader that goes through the log.
	objectsAhead = 3
	// mostDemands limits the offsets of one replica for which downloads wait. Further readers wait for one of them.
	mostDemands = 32
	// retryPause is the least time between two attempts at a download.
	retryPause = time.Second
	// failureShown is how long readers and people are told of a failed download that nobody repeats.
	failureShown = time.Minute
)

// Download passes the checked bytes of an object to use, without the cache. They are valid during that call.
func (s *Service) Download(ctx context.Context, at Place, ref manifest.Ref, use func([]byte) error) error {
	if ref.Size < 0 || ref.Size > record.MaxBytes {
		return fmt.Errorf("no object has %d bytes", ref.Size)
	}
	return s.downloads.use(ctx, ref.Size, func(buf []byte) error {
		data, err := at.Blob(ref).Read(ctx, s.store, buf)
		if ref.Level > 0 && objectstore.IsLost(err) {
			s.lostIndexes.Add(1)
		}
		if err != nil {
			return s.explain(ref, err)
		}
		return use(data)
	})
}

// explain names the records of an object that cannot be read.
func (s *Service) explain(ref manifest.Ref, err error) error {
	if errors.Is(err, objectstore.ErrMissing) {
		err = fmt.Errorf("%w from %s; check that all nodes use the right object store; if the object is lost, put it back with `fanfold backup repair-store`, or else delete the records before offset %d", err, s.store, ref.End)
	}
	return fmt.Errorf("offsets %d to %d: %w", ref.From, ref.End-1, err)
}

func (s *Service) downloadIndex(ctx context.Context, at Place, ref manifest.Ref) (x *manifest.Index, _ error) {
	err := s.Download(ctx, at, ref, func(data []byte) (err error) {
		x, err = ref.DecodeIndex(data)
		return err
	})
	return x, err
}

// index and object return an entry of a cache. Its download goes on if the caller gives up, or a slow store would never be read.
func (s *Service) index(at Place, ref manifest.Ref) *entry[*manifest.Index] {
	const decodedTimes, overhead = 4, 512
	e, isNew := s.indexes.begin(ref)
	if isNew {
		load := func() (*manifest.Index, error) { return s.downloadIndex(s.ctx, at, ref) }
		s.tasks.Go(func() { s.indexes.fill(s.ctx, e, min(decodedTimes*ref.Size+overhead, indexCacheBytes/4), load) })
	}
	return e
}

func (s *Service) object(at Place, ref manifest.Ref) *entry[*log.Excerpt] {
	e, isNew := s.objects.begin(ref)
	if isNew {
		load := func() (*log.Excerpt, error) { return s.downloadObject(at, ref) }
		s.tasks.Go(func() { s.objects.fill(s.ctx, e, max(ref.Size, leastCachedBytes), load) })
	}
	return e
}

func (s *Service) downloadObject(at Place, ref manifest.Ref) (e *log.Excerpt, _ error) {
	err := s.Download(s.ctx, at, ref, func(data []byte) (err error) {
		if s.cfg.Spare() < ref.Size {
			e, err = log.NewExcerpt(memoryFS{}, "", 1, data)
		} else if err = s.cfg.FS.MkdirAll(s.cfg.CacheDir); err == nil {
			e, err = log.NewExcerpt(s.cfg.FS, s.cfg.CacheDir, s.files.Add(1), data)
		}
		return err
	})
	return e, err
}

// TrimCache removes the downloads that nobody has read for minutes, or for seconds if records need their space.
func (s *Service) TrimCache() {
	if s.objects.size() > 0 {
		keep := cachedFor
		if s.cfg.Spare() < 0 {
			keep = 0
		}
		s.objects.drop(func(e *entry[*log.Excerpt]) bool { return time.Since(e.usedUntil) >= keep })
	}
}

// demand is the download of all that a read at one offset needs. The replica's mu guards it.
type demand struct {
	done   chan struct{} // nil: no attempt is under way
	cause  error         // of the last failure
	failed time.Time
}

// demand begins the download for an offset, unless it is under way.
func (r *Replica) demand(m *manifest.Manifest, offset int64) *partition.DownloadError {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetFailures()
	d := r.mu.demands[offset]
	if d == nil && len(r.mu.demands) >= mostDemands {
		for at, other := range r.mu.demands {
			if other.done != nil {
				return &partition.DownloadError{Done: other.done}
			}
			delete(r.mu.demands, at)
			break
		}
	}
	if d == nil {
		d = &demand{}
		r.mu.demands[offset] = d
	}
	if d.done == nil {
		d.done = make(chan struct{})
		pause := time.Until(d.failed.Add(retryPause))
		r.tasks.Go(func() {
			wait.For(r.ctx, pause)
			r.endDemand(offset, r.downloadFor(m, offset))
			r.Part.Downloaded()
		})
	}
	return &partition.DownloadError{Done: d.done, Cause: d.cause}
}

func (r *Replica) downloadFor(m *manifest.Manifest, offset int64) error {
	for o, err := range m.Roots.Objects(offset, manifest.AnyTime, r.opener(r.ctx, m)) {
		if err == nil {
			_, err = r.object(r.placeOf(m), o.Ref).await(r.ctx)
		}
		return err
	}
	return nil
}

func (r *Replica) endDemand(offset int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.mu.demands[offset]
	close(d.done)
	if err == nil {
		delete(r.mu.demands, offset)
		return
	}
	if d.cause == nil && r.ctx.Err() == nil {
		r.Logger.Error("records cannot be downloaded from tiered storage; their readers wait", "error", err)
	}
	*d = demand{cause: err, failed: time.Now()}
}

// forgetFailures removes the failures that are old, or whose records were deleted. The caller holds mu.
func (r *Replica) forgetFailures() {
	maps.DeleteFunc(r.mu.demands, func(offset int64, d *demand) bool {
		return d.done == nil && (time.Since(d.failed) > failureShown || offset < r.Part.LogStartOffset())
	})
}

// opener returns the function with which a walk downloads indexes.
func (r *Replica) opener(ctx context.Context, m *manifest.Manifest) func(manifest.Ref) (*manifest.Index, error) {
	return func(ref manifest.Ref) (*manifest.Index, error) { return r.index(r.placeOf(m), ref).await(ctx) }
}

// readAhead begins the downloads of the objects from an offset on, as far as nobody else needs the lanes and the cache.
func (r *Replica) readAhead(m *manifest.Manifest, from int64) {
	if from >= m.LocalStart || r.aheadFrom.Load() == from || !r.readsAhead.CompareAndSwap(false, true) {
		return
	}
	r.aheadFrom.Store(from)
	r.tasks.Go(func() {
		defer r.readsAhead.Store(false)
		count := 0
		for o, err := range m.Roots.Objects(from, manifest.AnyTime, r.opener(r.ctx, m)) {
			if err != nil || o.From >= m.LocalStart || r.downloads.busy() || !r.objects.hasRoomAhead() || r.cfg.Spare() < 0 {
				return // the reader asks when it gets there
			}
			r.object(r.placeOf(m), o.Ref)
			count++
			if count == objectsAhead {
				return
			}
		}
	})
}
