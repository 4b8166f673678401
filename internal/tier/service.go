package tier

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
)

const (
	// objectBytes is the size of an object, unless it is one larger batch. Each transfer has a buffer of that size.
	objectBytes     = 4 << 20
	uploadsAtOnce   = 4
	downloadsAtOnce = 8
	indexCacheBytes = 8 << 20
	// LateWrite is how long after its start a write that was given up may still reach the store.
	LateWrite = 10 * time.Minute
)

// Config describes a node's tiered storage.
type Config struct {
	configs.TieringSettings
	Store       objectstore.Store // nil: there is none
	ClusterID   string
	NodeID      int32
	Nodes       func() []int32
	Token       func(context.Context) (string, error) // random, and drawn once by the running cluster
	Use         func() Use
	EachReplica func(visit func(*Replica))
	NoteMark    func(ctx context.Context, mark string) error // makes it Use.Mark, if the cluster can store that
	FS          vfs.FS
	CacheDir    string       // it is emptied at the start
	Spare       func() int64 // how many more bytes its disk has for downloads
	Clock       *clock.Clock
	Logger      *slog.Logger
}

// Service is what the tiered replicas of a node share.
type Service struct {
	cfg                Config
	store              *watchedStore
	uploads, downloads *lanes
	objects            *cache[*log.Excerpt]
	indexes            *cache[*manifest.Index]
	files              atomic.Uint64 // numbers the downloads

	probed        chan struct{}       // closed after the first probe
	failure       trouble             // of the probe
	unmarked      trouble             // of checkMark
	probedUse     atomic.Pointer[Use] // at the last probe
	lostIndexes   atomic.Int64        // counts the downloads that have missed one
	deleting      trouble             // of the last topic
	shared, owned atomic.Bool         // what the marks have shown

	ctx   context.Context
	stop  context.CancelFunc
	tasks wait.Group
}

// Open does not wait for the store: a node serves without it.
func Open(cfg Config) *Service {
	s := &Service{
		cfg: cfg, store: newWatchedStore(cfg.Store), probed: make(chan struct{}),
		uploads: newLanes(uploadsAtOnce, cfg.CopyBytesPerSecond), downloads: newLanes(downloadsAtOnce, cfg.FetchBytesPerSecond),
		indexes: newCache(indexCacheBytes, func() int64 { return math.MaxInt64 }, func(*manifest.Index) {}),
	}
	s.objects = newCache(cfg.CacheBytes, cfg.Spare, func(e *log.Excerpt) { _ = e.Remove() }) // if that fails, the next start removes it
	s.ctx, s.stop = context.WithCancel(context.Background())
	if cfg.Store == nil {
		return s
	}
	s.files.Store(rand.Uint64() >> 1)
	if err := cfg.FS.RemoveAll(cfg.CacheDir); err != nil {
		cfg.Logger.Warn("old downloads from tiered storage could not be removed", "error", err)
	}
	s.tasks.Go(s.probeUntilGood)
	return s
}

// Close ends all transfers, and empties the cache.
func (s *Service) Close() {
	s.stop()
	s.tasks.Wait()
	s.objects.clear()
	if s.cfg.Store != nil {
		s.cfg.Store.Close()
	}
}

// Problem returns what is wrong with the store as a whole, or nil.
func (s *Service) Problem() error {
	return cmp.Or(s.unmarked.get(), s.failure.get(), s.store.silence(), s.deleting.get())
}

// DeleteTopic removes all objects of a deleted topic.
func (s *Service) DeleteTopic(ctx context.Context, topic [16]byte) error {
	if err := s.claim(ctx); err != nil {
		return err
	}
	if _, err := s.checkMark(ctx); err != nil {
		return err
	}
	return s.store.DeleteAll(ctx, Place{Cluster: s.cfg.ClusterID, Topic: topic}.topicDir())
}

// ReportDeletions makes an error of DeleteTopic the Problem, until it is called with nil.
func (s *Service) ReportDeletions(err error) {
	if !errors.Is(err, context.DeadlineExceeded) { // a large topic takes several calls
		s.deleting.set(s.cfg.Logger, err)
	}
}

// Figures are for metrics.
type Figures struct{ CacheBytes, UploadedBytes, DownloadedBytes, FailedRequests int64 }

// Figures returns the size of the cache, and counts since the start.
func (s *Service) Figures() Figures {
	return Figures{s.objects.size(), s.store.uploaded.Load(), s.store.downloaded.Load(), s.store.failed.Load()}
}

// trouble is the last result of something that is repeated. It logs when that begins to fail, and when it works again.
type trouble struct{ err atomic.Pointer[error] }

func (t *trouble) set(logger *slog.Logger, err error) {
	if err != nil && t.err.Swap(&err) == nil {
		logger.Error("tiered storage fails, and is tried again; meanwhile records stay on the disk", "error", err)
	}
	if err == nil && t.err.Swap(nil) != nil {
		logger.Info("tiered storage works again")
	}
}

func (t *trouble) get() error {
	if err := t.err.Load(); err != nil {
		return *err
	}
	return nil
}
