package tier

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/fanfold/fanfold/internal/objectstore"
)

const (
	// A request is given up after answerWithin, plus the time of its bytes at leastRate.
	answerWithin = 30 * time.Second
	leastRate    = 128 << 10
	// silentAfter is when people are told that the store does not answer.
	silentAfter = 10 * time.Second
)

var errNoStore = errors.New("this node has no remote.storage.url: start all nodes with the same one, such as s3://BUCKET/PREFIX or file:///FOLDER")

// watchedStore limits the time of requests, counts them, and notices if none is answered.
type watchedStore struct {
	objectstore.Store // nil: all requests fail

	uploaded, downloaded, failed atomic.Int64

	mu struct {
		sync.Mutex
		open  int
		since time.Time // when a request last ended, or the first open one began
	}
}

func newWatchedStore(s objectstore.Store) *watchedStore { return &watchedStore{Store: s} }

func (w *watchedStore) request(ctx context.Context, bytes int, do func(context.Context) error) error {
	if w.Store == nil {
		return errNoStore
	}
	limited, cancel := context.WithTimeout(ctx, answerWithin+time.Duration(bytes/leastRate)*time.Second)
	defer cancel()
	err := do(limited)
	if err != nil && ctx.Err() == nil {
		w.failed.Add(1)
	}
	return err
}

// transfer is a request of one object, which the store should answer soon.
func (w *watchedStore) transfer(ctx context.Context, bytes int, count *atomic.Int64, do func(context.Context) error) error {
	w.countOpen(1)
	defer w.countOpen(-1)
	err := w.request(ctx, bytes, do)
	if err == nil {
		count.Add(int64(bytes))
	}
	return err
}

func (w *watchedStore) countOpen(more int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.open == 0 || more < 0 {
		w.mu.since = time.Now()
	}
	w.mu.open += more
}

func (w *watchedStore) silence() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if silent := time.Since(w.mu.since); w.mu.open > 0 && silent > silentAfter {
		return fmt.Errorf("%s has finished no request for %v", w, silent.Round(time.Second))
	}
	return nil
}

func (w *watchedStore) Put(ctx context.Context, key string, data []byte) error {
	return w.transfer(ctx, len(data), &w.uploaded, func(ctx context.Context) error { return w.Store.Put(ctx, key, data) })
}

func (w *watchedStore) Get(ctx context.Context, key string, into []byte) error {
	return w.transfer(ctx, len(into), &w.downloaded, func(ctx context.Context) error { return w.Store.Get(ctx, key, into) })
}

func (w *watchedStore) List(ctx context.Context, dir string) (all []objectstore.Info, _ error) {
	err := w.transfer(ctx, 0, &w.downloaded, func(ctx context.Context) (err error) {
		all, err = w.Store.List(ctx, dir)
		return err
	})
	return all, err
}

// DeleteAll may run out of time in a large directory. The next call goes on.
func (w *watchedStore) DeleteAll(ctx context.Context, dir string) error {
	return w.request(ctx, 0, func(ctx context.Context) error { return w.Store.DeleteAll(ctx, dir) })
}

// lanes limits the number, and so the memory, of the transfers in one direction, and their rate.
type lanes struct {
	slots chan struct{}
	rate  *rate.Limiter // nil: no limit
}

func newLanes(n int, bytesPerSecond int64) *lanes {
	l := &lanes{slots: make(chan struct{}, n)}
	if bytesPerSecond < math.MaxInt64 {
		l.rate = rate.NewLimiter(rate.Limit(bytesPerSecond), objectBytes)
	}
	return l
}

var buffers = sync.Pool{New: func() any { return new([objectBytes]byte) }}

// use waits for a lane, and calls transfer with a buffer of that size.
func (l *lanes) use(ctx context.Context, size int64, transfer func(buf []byte) error) error {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for left := size; left > 0 && l.rate != nil; left -= objectBytes {
		if err := l.rate.WaitN(ctx, int(min(left, objectBytes))); err != nil {
			return err
		}
	}
	if size < objectBytes/16 || size > objectBytes {
		return transfer(make([]byte, size))
	}
	buf := buffers.Get().(*[objectBytes]byte)
	defer buffers.Put(buf)
	return transfer(buf[:size])
}

// busy reports whether a further transfer would have to wait.
func (l *lanes) busy() bool { return len(l.slots) == cap(l.slots) }
