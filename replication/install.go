package replication

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// If a leader no longer has the entries that a replica needs, the replica fetches the
// segments with these entries, a journal and a snapshot manifest. Together they are the
// plan. The new log is built in the directory install, beside the old log. It replaces the
// old log when all of it is there and durable (install_swap.go). After a broken connection
// or a restart, the next attempt goes on with the files that are there.
//
// A plan ends with an entry that the leader has applied. So it may replace any log that
// ends before that entry or contradicts it: what is lost was not committed. A log that
// holds the plan's last entry is never replaced, because what it has after that entry may
// be committed.

const (
	// partsAhead is how many parts may be on their way. After a wait of more than slowPart, only one is.
	partsAhead = 8
	slowPart   = time.Second

	// fetchTries is how many attempts in a row may bring nothing of a plan. After that the
	// replica asks its leader again, which may be another one by then.
	fetchTries = 12

	// plansInARow is how many plans are tried if their segments are removed while they are
	// fetched, or if there is no room until another replica gives up.
	plansInARow = 5
)

// fetchBackoff are the pauses between the tries of a fetch.
var fetchBackoff = wait.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}

// source is a replica that another one fetches from.
type source interface {
	plan(ctx context.Context, q manifestRequest) (planRef, error)
	// part calls take with the bytes, which are valid only during the call. It returns
	// errGone if they no longer exist.
	part(ctx context.Context, q partRequest, take func([]byte)) error
}

// Progress says how much of the whole segments a replica has fetched.
type Progress struct {
	Fetching bool
	Done     int64 // bytes that have arrived
	Total    int64 // bytes in all
	Since    time.Time
}

// Progress returns how far this replica is with fetching whole segments. It is zero if it
// fetches none.
func (g *Group) Progress() Progress {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.fetched
}

func (g *Group) setProgress(p Progress) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.fetched = p
}

// install fetches whole segments from another node and replaces this replica's log by them.
// If that fails, or if the other node has nothing that this replica lacks, the log stays as
// it is.
func (g *Group) install(ctx context.Context, from int32) error {
	in := g.node.installs
	src := in.source(from)
	defer g.setProgress(Progress{})
	defer in.unclaim(g.cfg.ID)
	began := time.Now()
	for i := 0; ; i++ {
		p, m, err := g.fetchPlan(ctx, src)
		if err != nil || p == nil || g.holds(p.log.Index, p.log.Term) {
			return err
		}
		g.setProgress(Progress{Fetching: true, Total: p.log.Bytes(), Since: began})
		err = g.fetchLog(ctx, src, p, began)
		full := errno.Is(err, syscall.ENOSPC)
		again := errors.Is(err, errGone) || full && !in.givesWay(g.cfg.ID) && wait.For(ctx, fetchBackoff.Max)
		if again && i+1 < plansInARow {
			continue
		}
		if full && ctx.Err() == nil { // otherwise the next start goes on with the files
			return errors.Join(err, dropInstall(g.node.cfg.FS, g.cfg.Dir))
		}
		if err != nil {
			return err
		}
		if err := g.adopt(p, m); err != nil {
			return err
		}
		g.cfg.Logger.Info("segments are fetched", "group", g.cfg.ID, "entry", p.log.Index, "took", time.Since(began))
		return nil
	}
}

// holds reports whether this replica has an entry. If it has, everything before the entry
// is the same too.
func (g *Group) holds(index, term uint64) bool {
	if index <= g.snapshotIndex.Load() {
		return true
	}
	g.mu.Lock()
	l := g.mu.log
	g.mu.Unlock()
	if l == nil {
		return false
	}
	info, err := l.Entry(index)
	return err == nil && info.Term == term
}

// hasNothing reports whether this replica's log is empty and always was.
func (g *Group) hasNothing() bool {
	g.mu.Lock()
	l := g.mu.log
	g.mu.Unlock()
	if l == nil || g.snapshotIndex.Load() > 0 {
		return false
	}
	last, _ := l.Last()
	return last == 0
}

// fetchPlan asks for a plan. It returns nil if entries will do.
func (g *Group) fetchPlan(ctx context.Context, src source) (*installPlan, manifest, error) {
	ref, err := src.plan(ctx, manifestRequest{group: g.cfg.ID, blank: g.hasNothing()})
	if err != nil || ref.id == 0 {
		return nil, manifest{}, err
	}
	b := make([]byte, 0, ref.bytes)
	for uint64(len(b)) < ref.bytes {
		q := partRequest{group: g.cfg.ID, plan: ref.id}
		q.part.Pos, q.part.Bytes = int64(len(b)), int(min(maxPartBytes, ref.bytes-uint64(len(b))))
		if err := src.part(ctx, q, func(part []byte) { b = append(b, part...) }); err != nil {
			return nil, manifest{}, fmt.Errorf("fetch plan: %w", err)
		}
	}
	if crc32.Checksum(b, castagnoli) != ref.crc {
		return nil, manifest{}, errors.New("fetch plan: checksum is wrong")
	}
	p, m, err := decodePlan(b)
	if err != nil {
		return nil, manifest{}, err
	}
	return &p, m, nil
}

// fetchLog builds the plan's log in the directory beside this replica's.
func (g *Group) fetchLog(ctx context.Context, src source, p *installPlan, began time.Time) error {
	im, err := log.NewImport(filepath.Join(g.cfg.Dir, installDir), log.Config{
		FS: g.node.cfg.FS, Reserve: g.node.cfg.Reserve, Limits: g.limits(), Now: g.node.wallClock(), Logger: g.cfg.Logger,
	}, p.log)
	if err != nil {
		return err
	}
	defer im.Close()
	lacks := im.Lacks()
	if err := g.node.installs.claim(g.cfg.ID, g.reserve.Load(), lacks); err != nil {
		return err
	}
	g.cfg.Logger.Info("fetch segments", "group", g.cfg.ID, "bytes", p.log.Bytes(), "missing", lacks, "segments", len(p.log.Segments), "entry", p.log.Index)
	f := fetcher{group: g.cfg.ID, src: src, im: im, progressed: func() {
		g.node.installs.fetched(g.cfg.ID, im.Lacks())
		done, total := im.Progress()
		g.setProgress(Progress{Fetching: true, Done: done, Total: total, Since: began})
	}}
	f.progressed()
	if err := f.run(ctx); err != nil {
		return err
	}
	return im.Finish()
}

// adopt replaces this replica's log by the fetched one.
func (g *Group) adopt(p *installPlan, m manifest) error {
	// The term in which a replica has voted must never fall. And a replica with a log
	// counts as one that has taken part in votes.
	vt, _ := g.node.Votes().get(g.key)
	vt.term = max(vt.term, p.term)
	if err := g.node.Votes().set(g.key, vt); err != nil {
		return fmt.Errorf("note term: %w", err)
	}
	fsys, side := g.node.cfg.FS, filepath.Join(g.cfg.Dir, installDir)
	if err := vfs.WriteFileAtomic(fsys, side, filepath.Join(side, manifestName), m.encode()); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	// From here on nobody writes to the old log's files, or asks which of them were
	// durable.
	g.mu.Lock()
	old := g.mu.log
	g.mu.log = nil
	g.mu.Unlock()
	if old != nil {
		old.Abort()
	}
	if err := commitInstall(fsys, g.cfg.Dir); err != nil {
		return fmt.Errorf("put the fetched segments in place: %w", err)
	}
	return nil
}

// fetcher fetches the parts that an import lacks.
type fetcher struct {
	group      GroupID
	src        source
	im         *log.Import
	progressed func()
}

// run fetches until nothing is missing. It goes on after broken connections and damaged
// parts.
func (f *fetcher) run(ctx context.Context) error {
	tries := 0
	for !f.im.Complete() {
		before, _ := f.im.Progress()
		err := f.pass(ctx)
		done, _ := f.im.Progress()
		if done > before {
			tries = 0
		}
		var remote *sourceError
		var damaged *log.DamagedPartError
		switch {
		case err == nil:
			continue
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errGone), !errors.As(err, &remote) && !errors.As(err, &damaged):
			return err
		}
		if tries++; tries >= fetchTries {
			return err
		}
		if !wait.For(ctx, fetchBackoff.Pause(tries-1)) {
			return ctx.Err()
		}
	}
	return nil
}

// sourceError is an error of the replica that is asked, or of the connection to it.
type sourceError struct{ cause error }

func (e *sourceError) Error() string { return e.cause.Error() }
func (e *sourceError) Unwrap() error { return e.cause }

// fetchedPart is a requested part.
type fetchedPart struct {
	part  log.FilePart
	bytes *[]byte
	err   error
}

// pass fetches the parts that are missing now. It asks for more at a time while they come quickly. Under
// a low limit, parts that are asked for early would only time out, and take the others with them.
func (f *fetcher) pass(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	var asked []chan fetchedPart
	ahead := 1
	storeOldest := func() error {
		began := time.Now()
		err := f.store(<-asked[0])
		asked = asked[1:]
		ahead = min(ahead+1, partsAhead)
		if time.Since(began) > slowPart {
			ahead = 1
		}
		return err
	}
	for part := range f.im.Missing(maxPartBytes) {
		for len(asked) >= ahead {
			if err := storeOldest(); err != nil {
				return err
			}
		}
		answer := make(chan fetchedPart, 1)
		asked = append(asked, answer)
		calls.Go(func() { answer <- f.fetch(ctx, part) })
	}
	for len(asked) > 0 {
		if err := storeOldest(); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (f *fetcher) store(got fetchedPart) error {
	if got.err != nil {
		return &sourceError{got.err}
	}
	err := f.im.Write(got.part, *got.bytes)
	partBuffers.Put(got.bytes)
	if err == nil {
		f.progressed()
	}
	return err
}

// partBuffers holds the buffers for received parts.
var partBuffers = sync.Pool{New: func() any {
	b := make([]byte, 0, maxPartBytes)
	return &b
}}

func (f *fetcher) fetch(ctx context.Context, part log.FilePart) fetchedPart {
	b := partBuffers.Get().(*[]byte)
	err := f.src.part(ctx, partRequest{group: f.group, part: part}, func(p []byte) { *b = append((*b)[:0], p...) })
	return fetchedPart{part, b, err}
}

// meshSource is a replica on another node.
type meshSource struct {
	router   *Router
	node     int32
	throttle *throttle
	pacer    pacer
}

const (
	// planTimeout is how long to wait for a plan. The other node takes a snapshot first.
	planTimeout = time.Minute

	// partTimeout is how long to wait for one part, which may wait behind others and for a
	// throttle.
	partTimeout = time.Minute

	// demandTimeout is how long to wait for the other node's demand.
	demandTimeout = 5 * time.Second
)

func (s *meshSource) plan(ctx context.Context, q manifestRequest) (ref planRef, err error) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	err = s.router.call(ctx, s.node, peer.Catchup, peer.Frame{Kind: peer.Manifest, Head: q.encode()}, func(b []byte) (err error) {
		ref, err = decodePlanRef(b)
		return err
	})
	if err != nil {
		return planRef{}, err // a late answer may still come
	}
	return ref, nil
}

func (s *meshSource) part(ctx context.Context, q partRequest, take func([]byte)) error {
	look := func() (demand, bool) { return s.demand(ctx, q.group) }
	if err := s.pacer.wait(ctx, s.throttle, q.part.Bytes, look); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, partTimeout)
	defer cancel()
	err := s.router.call(ctx, s.node, peer.Catchup, peer.Frame{Kind: peer.Segment, Head: q.encode()}, func(b []byte) error {
		return decodePart(b, q.part.Bytes, take)
	})
	if errors.Is(err, errGone) {
		s.pacer.overtaken()
	}
	return err
}

// demand asks the other node what lets this replica go faster than the throttle. Without a response,
// only the throttle counts.
func (s *meshSource) demand(ctx context.Context, id GroupID) (demand, bool) {
	ctx, cancel := context.WithTimeout(ctx, demandTimeout)
	defer cancel()
	answer := new(demand) // a late answer may still come
	err := s.router.call(ctx, s.node, peer.Urgent, peer.Frame{Kind: peer.Demand, Head: codec.AppendGroupID(nil, id)}, answer.decode)
	if err != nil {
		return demand{}, false
	}
	return *answer, true
}

// decodePart reads the answer to a request for n bytes.
func decodePart(b []byte, n int, take func([]byte)) error {
	r := codec.NewReader(b)
	if kind := r.Uint8(); r.Err == nil && kind == partGone {
		return errGone
	}
	part := r.Take(n)
	if err := r.End(); err != nil {
		return fmt.Errorf("part of a segment: %w", err)
	}
	take(part)
	return nil
}
