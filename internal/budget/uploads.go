package budget

import (
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// UploadWithin is how long an upload may take. That sets the pace that it has to keep.
	UploadWithin = 10 * time.Second
	// maxLag is how far an upload may fall behind that pace while others need its room.
	maxLag = time.Second
	// yieldWithin is how long a caller waits for the room of uploads that are cut off.
	yieldWithin = 2 * time.Second
)

// Uploads is a budget for bytes that clients are sending. A client decides how long that takes, perhaps
// before it has proved who it is. So when the room runs out, uploads that have stalled are cut off. So are
// those of unproven clients, for a much smaller one. Otherwise the newcomer is refused: if it cut off
// uploads that advance, none would finish under load.
type Uploads struct {
	room      *Budget
	shortages atomic.Int64

	mu struct {
		sync.Mutex
		unfinished list.List // of *Upload, the oldest first
	}
}

// NewUploads returns a budget of that many bytes.
func NewUploads(size int64) *Uploads { return &Uploads{room: New(size)} }

// Used returns how many bytes are taken.
func (u *Uploads) Used() int64 { return u.room.Used() }

// Shortages returns how often an upload has found no free room.
func (u *Uploads) Shortages() int64 { return u.shortages.Load() }

// Upload is one client's room. One goroutine calls its methods.
type Upload struct {
	of        *Uploads
	size      int64
	unproven  bool
	began     time.Time
	cut       func()
	stalledAt atomic.Int64 // a time.Duration since began; bytes that arrive put it off

	// Guarded by of.mu.
	place  *list.Element
	held   int64
	wasCut bool
}

// Begin starts an upload of at most size bytes. cut makes its read fail, without waiting. It is not
// called after Finish. unproven says that the client's login can only be checked afterwards.
func (u *Uploads) Begin(size int64, unproven bool, cut func()) *Upload {
	up := &Upload{of: u, size: size, unproven: unproven, began: time.Now(), cut: cut}
	up.stalledAt.Store(int64(maxLag))
	u.mu.Lock()
	defer u.mu.Unlock()
	up.place = u.mu.unfinished.PushBack(up)
	return up
}

// Arrived counts bytes for which there is room. A fast beginning earns no long pause.
func (up *Upload) Arrived(bytes int) {
	now := time.Since(up.began)
	earned := UploadWithin * time.Duration(bytes) / time.Duration(up.held)
	from := max(time.Duration(up.stalledAt.Load()), now)
	up.stalledAt.Store(int64(min(from+earned, now+maxLag)))
}

func (up *Upload) stalled() bool { return time.Since(up.began) > time.Duration(up.stalledAt.Load()) }

// Grow takes more room, and reports whether there was any.
func (up *Upload) Grow(ctx context.Context, bytes int64) bool {
	u := up.of
	got, ok := u.room.TryAcquire(bytes)
	if !ok {
		u.shortages.Add(1)
	}
	if !ok && (up.cutOthers(bytes) || u.room.Contended()) {
		ctx, cancel := context.WithTimeout(ctx, yieldWithin)
		defer cancel()
		up.stalledAt.Add(int64(yieldWithin)) // this pause is not the client's
		got, ok = u.room.Acquire(bytes, ctx.Done())
	}
	if ok {
		u.mu.Lock()
		up.held += got
		u.mu.Unlock()
	}
	return ok
}

// cutOthers cuts off uploads that hold that many bytes, and reports whether it has found any.
func (up *Upload) cutOthers(bytes int64) bool {
	u, freed := up.of, int64(0)
	u.mu.Lock()
	defer u.mu.Unlock()
	unprovenAndLarge := func(other *Upload) bool { return other.unproven && other.held > 2*up.size }
	for _, yields := range []func(*Upload) bool{(*Upload).stalled, unprovenAndLarge} {
		for e := u.mu.unfinished.Back(); e != nil && freed < bytes; e = e.Prev() { // the youngest loses least
			other := e.Value.(*Upload)
			if other != up && !other.wasCut && yields(other) {
				other.wasCut = true
				other.cut()
				freed += other.held
			}
		}
	}
	return freed > 0
}

// Finish says that nothing more is read. It returns false if the upload was cut off.
func (up *Upload) Finish() bool {
	up.of.mu.Lock()
	defer up.of.mu.Unlock()
	up.of.mu.unfinished.Remove(up.place)
	return !up.wasCut
}

// Release gives the room back. Call it once, after Finish.
func (up *Upload) Release() { up.of.room.Release(up.held) }
