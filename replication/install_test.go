//go:build ci

package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// directSource asks another node's replicas without a network. What a test
// wants to go wrong is in the hooks, which may be nil.
type directSource struct {
	in      *installs
	onPlan  func() error
	onPart  func(q partRequest, b []byte) ([]byte, error)
	fetched atomic.Int64 // bytes of segments
}

const directNode = 9

func (s *directSource) plan(ctx context.Context, q manifestRequest) (planRef, error) {
	if s.onPlan != nil {
		if err := s.onPlan(); err != nil {
			return planRef{}, err
		}
	}
	q, err := decodeManifestRequest(q.encode())
	if err != nil {
		return planRef{}, err
	}
	ref, err := s.in.plan(ctx, directNode, q)
	if err != nil {
		return planRef{}, err
	}
	return decodePlanRef(ref.encode())
}

func (s *directSource) part(ctx context.Context, q partRequest, take func([]byte)) error {
	q, err := decodePartRequest(q.encode())
	if err != nil {
		return err
	}
	b, file, err := s.in.part(ctx, directNode, q)
	if err != nil {
		return err
	}
	if b == nil {
		b = make([]byte, file.Len())
		_, err = file.ReadAt(b, 0)
		file.Release()
		if err != nil {
			return err
		}
		s.fetched.Add(int64(len(b)))
	}
	b = bytes.Clone(b)
	if s.onPart != nil {
		if b, err = s.onPart(q, b); err != nil {
			return err
		}
	}
	return decodePart(append([]byte{partBytes}, b...), q.part.Bytes, take)
}

// putKeyed proposes a batch with one of few keys.
func (r *testReplica) putKeyed(rng *rand.Rand) {
	r.t.Helper()
	term := r.awaitLeading()
	b, err := record.NewBuilder(record.None, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	b.Append(int64(r.nextID), fmt.Appendf(nil, "key %d", rng.IntN(9)), make([]byte, rng.IntN(150)), nil)
	data, err := b.Build(nil)
	if err != nil {
		r.t.Fatal(err)
	}
	a := &ask{id: r.nextID, done: make(chan struct{})}
	r.nextID++
	if err := r.group.Propose(KindBatch, data, term, a); err != nil {
		r.t.Fatal(err)
	}
	<-a.done
	if a.err != nil {
		r.t.Fatal(a.err)
	}
}

// write puts batches and commands, rolls, settles, compacts and drops.
func (r *testReplica) write(rng *rand.Rand, n int) {
	r.t.Helper()
	for range n {
		l := r.recorder.log
		switch rng.IntN(30) {
		case 0:
			if err := l.Roll(); err != nil {
				r.t.Fatal(err)
			}
		case 1:
			if err := r.group.Settle(r.t.Context(), l.EndOffset()); err != nil {
				r.t.Fatal(err)
			}
		case 2:
			if _, err := l.Compact(r.t.Context(), log.CompactOptions{UpTo: l.EndOffset()}); err != nil {
				r.t.Fatal(err)
			}
		case 3, 4, 5:
			r.mustPut(-1)
		case 6:
			r.drop((l.StartOffset()*3 + l.EndOffset()) / 4)
		default:
			r.putKeyed(rng)
		}
	}
}

// drop lets files go below an offset, and waits until they are.
func (r *testReplica) drop(offset int64) {
	r.t.Helper()
	r.group.DropBefore(offset)
	if err := r.group.Settle(r.t.Context(), 0); err != nil {
		r.t.Fatal(err)
	}
}

// openFollower opens a replica that joins, and fetches from src.
func openFollower(t testing.TB, fsys vfs.FS, src source) *testReplica {
	t.Helper()
	return openFollowerOn(t, fsys, nil, src)
}

func openFollowerOn(t testing.TB, fsys vfs.FS, room *log.DiskReserve, src source) *testReplica {
	t.Helper()
	rep := openReplicaOn(t, fsys, room, withSegments(2000), func(c *GroupConfig) { c.ServerID, c.Join = "2-1", true })
	rep.node.installs.source = func(int32) source { return src }
	return rep
}

func currentLog(r *testReplica) *log.Log {
	r.recorder.mu.Lock()
	defer r.recorder.mu.Unlock()
	return r.recorder.log
}

// sameLog compares all that can be read of two logs, up to an entry.
func sameLog(t testing.TB, want, got *log.Log, upTo uint64) {
	t.Helper()
	if last, _ := got.Last(); want.First() != got.First() || last != upTo {
		t.Fatalf("log from entry %d to %d, want %d to %d", got.First(), last, want.First(), upTo)
	}
	for i := want.First(); i <= upTo; i++ {
		a, err := want.Entry(i)
		if err != nil {
			t.Fatal(err)
		}
		b, err := got.Entry(i)
		if err != nil || !reflect.DeepEqual(a, b) {
			t.Fatalf("entry %d is %+v (%v), want %+v", i, b, err, a)
		}
	}
	if a, b := want.SettledOffset(), got.SettledOffset(); a != b {
		t.Fatalf("settled up to %d, want %d", b, a)
	}
	if a, b := want.CleanedOffset(), got.CleanedOffset(); a != b {
		t.Fatalf("compacted up to %d, want %d", b, a)
	}
	start, end := want.StartOffset(), got.EndOffset()
	if start != got.StartOffset() {
		t.Fatalf("log from offset %d, want %d", got.StartOffset(), start)
	}
	if a, b := readBatches(t, want, start, end), readBatches(t, got, start, end); !bytes.Equal(a, b) {
		t.Fatalf("the logs hold %d and %d bytes below offset %d, which differ", len(a), len(b), end)
	}
	if err := got.Scrub(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
}

func readBatches(t testing.TB, l *log.Log, from, end int64) []byte {
	t.Helper()
	var all []byte
	for offset := from; offset < end; {
		r, err := l.Read(offset, end, 1<<20, true)
		if err != nil {
			t.Fatal(err)
		}
		b := make([]byte, r.Len())
		if _, err := r.ReadAt(b, 0); err != nil && r.Len() > 0 {
			t.Fatal(err)
		}
		r.Release()
		all = append(all, b...)
		if len(b) == 0 {
			return all // compaction left nothing more
		}
		for len(b) > 0 {
			h, err := record.ParseHeader(b)
			if err != nil {
				t.Fatal(err)
			}
			offset, b = h.NextOffset(), b[h.Bytes():]
		}
	}
	return all
}

// installPair is a leader that leads alone, and a replica that fetches from it.
type installPair struct {
	leader, follower *testReplica
	src              *directSource
	mem              *crashfs.Mem // the follower's
}

func newInstallPair(t testing.TB, rng *rand.Rand, entries int) *installPair {
	t.Helper()
	p := &installPair{leader: openReplica(t, newMem(t), withSegments(2000)), mem: newMem(t)}
	p.leader.write(rng, entries)
	if p.leader.recorder.log.First() == 1 { // a small log from its start is not fetched
		p.leader.putKeyed(rng)
		if err := p.leader.recorder.log.Roll(); err != nil {
			t.Fatal(err)
		}
		if err := p.leader.group.Settle(t.Context(), p.leader.recorder.log.EndOffset()); err != nil {
			t.Fatal(err)
		}
	}
	p.src = &directSource{in: p.leader.node.installs}
	p.follower = openFollower(t, p.mem, p.src)
	return p
}

// install asks the follower to fetch what the leader has now, and waits until it
// has.
func (p *installPair) install(t testing.TB) {
	t.Helper()
	index, term := p.leader.recorder.log.Last()
	for try := 0; p.follower.group.installWanted("1-1", index, term) != nil; try++ {
		if try > 1000 {
			t.Fatal("it is not fetched")
		}
		<-time.After(time.Second)
	}
	synctest.Wait()
}

// check compares the follower with the leader's newest snapshot and log.
func (p *installPair) check(t testing.TB) {
	t.Helper()
	l := currentLog(p.follower)
	last, _ := l.Last()
	sameLog(t, p.leader.recorder.log, l, last)
	if got := p.follower.requests(); len(got) > 0 {
		sameHistory(t, "the fetched state", got, p.leader.requests())
	}
	snap := p.follower.group.snapshotIndex.Load()
	if snap == 0 || snap > last || l.First() > snap+1 {
		t.Fatalf("snapshot of entry %d, log from %d to %d", snap, l.First(), last)
	}
}

func (p *installPair) close() {
	p.follower.close()
	p.leader.close()
}

// Who has a replica settle segments does not wait until it has fetched others.
func TestInstallSettlesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newInstallPair(t, rand.New(rand.NewPCG(1, 10)), 60)
		defer p.close()
		group := p.follower.group
		waits := &settleRequest{offset: 1, done: make(chan error, 1)} // since before it fetches
		group.mu.Lock()
		group.mu.settles = append(group.mu.settles, waits)
		group.mu.Unlock()
		held, goOn := make(chan struct{}, 1), make(chan struct{})
		p.src.onPlan = func() error {
			signal(held)
			<-goOn
			return nil
		}
		index, term := p.leader.recorder.log.Last()
		if group.installWanted("1-1", index, term) == nil {
			t.Fatal("there is nothing to be fetched")
		}
		<-held
		asks := make(chan error, 1)
		go func() { asks <- group.Settle(t.Context(), 1) }()
		synctest.Wait()
		for _, settled := range []chan error{waits.done, asks} {
			select {
			case err := <-settled:
				if !errors.Is(err, ErrStopped) {
					t.Error(err)
				}
			default:
				t.Error("it waits for what is fetched")
			}
		}
		close(goOn)
	})
}

// A replica that has nothing gets the same log, whatever was settled, compacted
// and dropped, and its state; and so it does a second time, when it is behind.
func TestInstall(t *testing.T) {
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			p := newInstallPair(t, rng, 20+rng.IntN(200))
			defer p.close()
			p.install(t)
			p.check(t)
			fetched := p.src.fetched.Load()
			p.leader.write(rng, 20)
			p.leader.drop(p.leader.recorder.log.EndOffset() / 2)
			p.install(t)
			p.check(t)
			if p.src.fetched.Load() == fetched {
				t.Error("nothing was fetched the second time")
			}
			if got := p.follower.group.Progress(); got.Fetching {
				t.Errorf("progress is %+v", got)
			}
			want, index := currentLog(p.follower), p.follower.group.snapshotIndex.Load()
			p.follower.close()
			p.follower = openFollower(t, p.mem, p.src)
			if l := currentLog(p.follower); l.First() != want.First() || p.follower.group.snapshotIndex.Load() != index {
				t.Errorf("after a restart the log begins at %d, want %d", l.First(), want.First())
			}
			p.check(t)
		})
	}
}
