package partition

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// A tiered partition has its old records in a store. The manifest lists them, and is replaced by entries of the log. So a
// partition has two starts: that of the log, and the local one. Between them, reads go to the Remote.

// Remote reads the records that a manifest lists, from one offset up to another.
type Remote interface {
	// Read never waits for the store: it begins a download, and returns a *DownloadError. If no object has from,
	// it returns no records, and the later offset at which to go on.
	Read(m *manifest.Manifest, from, end int64, req FetchRequest) (_ log.Range, _ []protocol.AbortedTransaction, next int64, _ error)
	OffsetForTimestamp(ctx context.Context, m *manifest.Manifest, ts, from, end int64) (log.TimestampOffset, bool, error)
	MaxTimestamp(ctx context.Context, m *manifest.Manifest, from, end int64) (log.TimestampOffset, bool, error)
}

// DownloadError says that records are in the store, and not on this node yet. It is an error, so that no reader takes
// them for deleted. When Done is closed, the partition's waiters are woken, and another read may succeed.
type DownloadError struct {
	Done  <-chan struct{}
	Cause error // of the last failure, if this is a further attempt
}

// Unwrap returns the *protocol.Error. It is never OFFSET_OUT_OF_RANGE, after which clients would skip records.
func (e *DownloadError) Unwrap() error {
	if e.Cause != nil {
		return remoteError(e.Cause)
	}
	return protocol.Errorf(kerr.OffsetNotAvailable, "the records are still being downloaded from tiered storage")
}

func (e *DownloadError) Error() string { return e.Unwrap().Error() }

// Ended reports whether Done is closed.
func (e *DownloadError) Ended() bool {
	select {
	case <-e.Done:
		return true
	default:
		return false
	}
}

func remoteError(cause error) error {
	return protocol.Errorf(kerr.KafkaStorageError, "tiered storage: %v", cause)
}

var (
	neverTiered = &manifest.Manifest{}
	errNoRemote = errors.New("this program has no store")
)

// SetRemote must be called before the partition is used.
func (p *Partition) SetRemote(r Remote) { p.remote = r }

// Downloaded wakes the fetches that wait.
func (p *Partition) Downloaded() { p.wakeAll() }

// Manifest returns the newest manifest that is known to be committed.
func (p *Partition) Manifest() *manifest.Manifest { return p.manifest.Load() }

// LocalStartOffset is the first offset that is read from the disk.
func (p *Partition) LocalStartOffset() int64 { return max(p.logStart.Load(), p.Manifest().LocalStart) }

// TieredOffset returns an offset that follows from the log start and the manifest, and the leader epoch there.
func (p *Partition) TieredOffset(currentLeaderEpoch int32, of func(logStart int64, m *manifest.Manifest) int64) (offset int64, epoch int32, err error) {
	if err := p.confirmed(currentLeaderEpoch); err != nil {
		return none, none, err
	}
	offset = of(p.logStart.Load(), p.Manifest())
	return offset, p.epochAt(offset), nil
}

// ReplaceManifest commits the next manifest, if this replica still leads in that epoch. All nodes must have feature
// level 10. After an error the manifest may still be replaced.
func (p *Partition) ReplaceManifest(ctx context.Context, epoch int32, next *manifest.Manifest) error {
	term, err := p.writableIn(epoch)
	if err != nil {
		return err
	}
	result := make(chan error, 1)
	if err := (*p.group.Load()).Propose(kindManifest, next.Append(nil), term, &pendingStart{done: func(_ int64, err error) { result <- err }}); err != nil {
		return proposeError(err)
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// applyManifest takes a committed entry of that kind. It is void unless it has the next version. The caller holds mu.
func (p *Partition) applyManifest(e log.EntryInfo, request any) {
	m, err := manifest.Decode(e.Data)
	if err == nil && m.Version != p.mu.manifest.Version+1 {
		err = errors.New("the manifest was replaced meanwhile")
	}
	if err == nil {
		p.setManifest(m)
		p.mu.transactions.trim(m.LocalStart) // the store has the others
	}
	if ps, ok := request.(*pendingStart); ok {
		ps.done(none, err)
	}
}

// setManifest shows readers no older manifest while a log is applied again. The caller holds mu.
func (p *Partition) setManifest(m *manifest.Manifest) {
	p.mu.manifest = m
	if m.Version > p.Manifest().Version {
		p.manifest.Store(m)
	}
}

// DropLocal lets the files go whose records are all below the local start of a manifest.
func (p *Partition) DropLocal(m *manifest.Manifest) { (*p.group.Load()).DropBefore(m.LocalStart) }

// ReadBelow reads batches for an upload, with their aborted transactions. They end at or below end, where a batch
// begins. If the result is empty and has no error, there are none up to end.
func (p *Partition) ReadBelow(from, end int64, maxBytes int) FetchResult {
	r := FetchResult{LastStableOffset: end}
	stable, aborted := p.decided(p.hw.Load())
	if stable < end {
		r.Err = protocol.Errorf(kerr.NotLeaderForPartition, "the log is being applied again")
		return r
	}
	p.readBeside(aborted, p.log.Load(), FetchRequest{Offset: from, MaxBytes: maxBytes, AtLeastOne: true, Committed: true}, &r)
	return r
}

// readRemote reads from below the local start. If there is only a gap up to that, it returns false, and where to go on.
func (p *Partition) readRemote(m *manifest.Manifest, req FetchRequest, r *FetchResult) (next int64, done bool) {
	if p.remote == nil {
		r.Err = remoteError(errNoRemote)
		return 0, true
	}
	for next = req.Offset; ; {
		from, end := p.freed.Load().around(next, r.end(&req))
		if from >= m.LocalStart {
			return from, false
		}
		req.MaxBytes = clampInt(req.MaxBytes)
		if r.Records, r.Aborted, next, r.Err = p.remote.Read(m, from, end, req); next <= from {
			return 0, true
		}
	}
}

// tiered reports whether records that the log lacks may be in the store.
func (p *Partition) tiered() bool { return p.config.Load().Tiered || p.Manifest().Version > 0 }

// withRemote returns the whole log as segments for retention: the roots of the manifest, and the segments after them.
// A segment that is partly uploaded counts too few bytes rather than too many, so that nothing is deleted early.
func (p *Partition) withRemote(local []log.SegmentInfo) (all []log.SegmentInfo) {
	m := p.Manifest()
	roots := m.Roots.After(p.logStart.Load())
	if len(roots) == 0 {
		return local
	}
	for _, r := range roots {
		all = append(all, log.SegmentInfo{BaseOffset: r.From, EndOffset: r.End, Bytes: r.Bytes, MaxTimestamp: r.Newest})
	}
	for _, s := range local {
		if s.EndOffset > m.End() {
			s.Bytes = max(min(s.Bytes, 1), s.Bytes-m.Roots.After(s.BaseOffset).Sum().Bytes)
			all = append(all, s)
		}
	}
	return all
}
