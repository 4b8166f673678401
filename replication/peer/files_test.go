package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// testLog is a log with batches in one segment, whose file handles are counted.
type testLog struct {
	*log.Log
	batches [][]byte
	opened  atomic.Int64
	closed  atomic.Int64
	before  int64       // closed when the log was there
	fail    atomic.Bool // reads of the segment fail
}

func newTestLog(t testing.TB, fsys vfs.FS, dir string, count, size int, countHandles bool) *testLog {
	t.Helper()
	l := &testLog{}
	if countHandles {
		fsys = crashfs.NewErrors(fsys, func(op crashfs.Op) error {
			if !strings.HasSuffix(op.Path, ".log") {
				return nil
			}
			switch op.Kind {
			case crashfs.OpCreate, crashfs.OpOpen:
				l.opened.Add(1)
			case crashfs.OpClose:
				l.closed.Add(1)
			case crashfs.OpRead:
				if l.fail.Load() {
					return syscall.EIO
				}
			}
			return nil
		})
	}
	if err := fsys.MkdirAll(dir); err != nil {
		t.Fatal(err)
	}
	var err error
	if l.Log, err = log.Open(t.Context(), dir, log.Config{FS: fsys, Limits: log.Limits{SegmentBytes: 1 << 30}}); err != nil {
		t.Fatal(err)
	}
	rng := rand.NewChaCha8([32]byte{1})
	for i := range count {
		value := make([]byte, size)
		_, _ = rng.Read(value)
		b, err := record.NewBuilder(record.None, 0)
		if err != nil {
			t.Fatal(err)
		}
		b.Append(1, nil, value, nil)
		raw, err := b.Build(nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.AppendLeader([]log.Entry{{Index: uint64(i + 1), Term: 1, Data: raw}}); err != nil {
			t.Fatal(err)
		}
		r := l.batch(t, i)
		stored := make([]byte, r.Len())
		if _, err := r.ReadAt(stored, 0); err != nil {
			t.Fatal(err)
		}
		r.Release()
		l.batches = append(l.batches, stored)
	}
	l.before = l.closed.Load()
	return l
}

// batch is the range of one batch.
func (l *testLog) batch(t testing.TB, i int) log.Range {
	t.Helper()
	r, err := l.Read(int64(i), int64(i+1), 1<<30, true)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// some is ranges of some batches, and their bytes behind a head.
func (l *testLog) some(t testing.TB, head string, which ...int) (files []log.Range, payload []byte) {
	t.Helper()
	payload = []byte(head)
	for _, i := range which {
		files = append(files, l.batch(t, i))
		payload = append(payload, l.batches[i]...)
	}
	return files, payload
}

// finish closes the log and checks that every range was released, once.
func (l *testLog) finish(t *testing.T) {
	t.Helper()
	if n := l.closed.Load() - l.before; n != 0 {
		t.Errorf("the segment was closed %d times while the log was open: ranges were released twice", n)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if opened, closed := l.opened.Load(), l.closed.Load(); opened != closed {
		t.Errorf("the segment was opened %d times and closed %d: ranges were not released", opened, closed)
	}
}

// TestFilesAreReleasedOnce sends files in every way that a frame can end.
func TestFilesAreReleasedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		l := newTestLog(t, crashfs.NewMem(crashfs.MemOptions{}), "/l", 4, 70_000, true)
		defer l.finish(t)
		a, b := n.pair(func(c *Config) { c.QueueBytes = 800_000 })
		defer a.close()
		defer b.close()
		b.handlers[Vote] = func(m *Message) { // answers with files, in vain the second time
			m.Release()
			for range 2 {
				files, _ := l.some(t, "", 3, 2)
				m.ReplyFiles([]byte("files:"), files)
			}
		}
		send := func(to int32, which ...int) (resp, want []byte, err error) {
			files, payload := l.some(t, "head ", which...)
			resp, err = a.Call(t.Context(), to, Bulk, Frame{Kind: Append, Head: []byte("head "), Files: files})
			return resp, append([]byte("re:"), payload...), err
		}
		if resp, want, err := send(2, 0, 1); err != nil || !bytes.Equal(resp, want) {
			t.Errorf("echo of files: %d bytes instead of %d, %v", len(resp), len(want), err)
		}
		resp, err := a.Call(t.Context(), 2, Bulk, Frame{Kind: Vote})
		if want := append(append([]byte("files:"), l.batches[3]...), l.batches[2]...); err != nil || !bytes.Equal(resp, want) {
			t.Errorf("an answer of files: %d bytes instead of %d, %v", len(resp), len(want), err)
		}
		if _, _, err := send(7, 0); !errors.Is(err, ErrNotConnected) {
			t.Errorf("files to nobody: %v", err)
		}
		files, _ := l.some(t, "", 0)
		if err := a.Notify(7, Bulk, Frame{Kind: CommitNews, Files: files}); !errors.Is(err, ErrNotConnected) {
			t.Errorf("files to nobody: %v", err)
		}
		files, _ = l.some(t, "", 0)
		if _, _, err := a.CallAddress(t.Context(), n.address(7), Frame{Kind: Join, Files: files}); !errors.Is(err, ErrNotConnected) {
			t.Errorf("files to nobody: %v", err)
		}
		n.cutOff(1, 2, n.net.Block)
		var full, lost, away atomic.Int64
		for range 20 {
			files, _ := l.some(t, "", 0, 3)
			a.Request(2, Bulk, Frame{Kind: Append, Files: files}, func(_ []byte, err error) {
				switch {
				case errors.Is(err, ErrQueueFull):
					full.Add(1)
				case errors.Is(err, ErrLost):
					lost.Add(1)
				case errors.Is(err, ErrNotConnected):
					away.Add(1)
				default:
					t.Errorf("a request into a partition: %v", err)
				}
			})
		}
		pass(time.Minute)
		if full.Load() == 0 || lost.Load() == 0 || away.Load() == 0 || full.Load()+lost.Load()+away.Load() != 20 {
			t.Errorf("of 20 requests %d were above the bound, %d lost, %d not sent", full.Load(), lost.Load(), away.Load())
		}
	})
}

// TestUnreadableFile has reads fail midway: that frame alone fails, the
// connection goes on.
func TestUnreadableFile(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		l := newTestLog(t, crashfs.NewMem(crashfs.MemOptions{}), "/l", 3, 200_000, true)
		defer l.finish(t)
		a, b := n.pair(nil)
		defer a.close()
		defer b.close()
		handled := 0
		b.handlers[PreVote] = func(m *Message) {
			handled++
			m.Release()
			m.Reply(nil)
		}
		b.handlers[Vote] = func(m *Message) {
			m.Release()
			files, _ := l.some(t, "", 0, 1)
			m.ReplyFiles([]byte("head"), files)
		}
		l.fail.Store(true)
		files, _ := l.some(t, "", 0, 1)
		if _, err := a.Call(t.Context(), 2, Bulk, Frame{Kind: PreVote, Files: files}); !errors.Is(err, ErrUnreadable) || !errors.Is(err, syscall.EIO) {
			t.Errorf("a request with a file that can not be read: %v", err)
		}
		if _, err := a.Call(t.Context(), 2, Bulk, Frame{Kind: Vote}); !errors.Is(err, ErrUnreadable) {
			t.Errorf("an answer with a file that can not be read: %v", err)
		}
		l.fail.Store(false)
		files, _ = l.some(t, "", 2)
		if _, err := a.Call(t.Context(), 2, Bulk, Frame{Kind: PreVote, Files: files}); err != nil || handled != 1 {
			t.Errorf("a request after it: %v, %d were handled", err, handled)
		}
		if got := a.takeEvents() + b.takeEvents() + a.log.String() + b.log.String(); got != "" {
			t.Errorf("unreadable files made this happen: %s", got)
		}
	})
}

// loopback is two nodes over TCP.
func loopback(t testing.TB) (a, b *Mesh) {
	t.Helper()
	nodes, addresses := make([]*Mesh, 2), map[int32]string{}
	for i := range nodes {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		hello := testHello(int32(i+1), 1)
		hello.Address = listener.Addr().String()
		addresses[hello.NodeID] = hello.Address
		nodes[i] = New(Config{Self: func() Hello { return hello }, Listener: listener, Logger: slog.New(slog.DiscardHandler)})
		t.Cleanup(func() {
			if err := nodes[i].Close(); err != nil {
				t.Error(err)
			}
		})
	}
	return nodes[0], nodes[1]
}

// connect starts two nodes and waits until each has all lanes.
func connect(t testing.TB, a, b *Mesh) {
	t.Helper()
	addresses := map[int32]string{1: a.self().Address, 2: b.self().Address}
	for _, m := range []*Mesh{a, b} {
		m.Start()
		m.SetPeers(addresses)
	}
	deadline := time.Now().Add(10 * time.Second)
	for _, lane := range []Lane{Urgent, Bulk, Catchup} {
		for a.to(2, lane) == nil || b.to(1, lane) == nil {
			if time.Now().After(deadline) {
				t.Fatal("nodes are not connected")
			}
			select {
			case <-t.Context().Done():
			case <-time.After(time.Millisecond):
			}
		}
	}
}

// TestProcessGoneOverTCP ends a node: the other one learns at once that nobody
// listens there, and connects again when somebody does.
func TestProcessGoneOverTCP(t *testing.T) {
	a, b := loopback(t)
	events := make(chan string, 100)
	a.cfg.Up = func(node int32, incarnation uint64) { events <- fmt.Sprintf("up %d/%d", node, incarnation) }
	a.cfg.Down = func(node int32, refused bool) { events <- fmt.Sprintf("down %d %v", node, refused) }
	await := func(want string) {
		t.Helper()
		deadline := time.After(10 * time.Second)
		for {
			select {
			case got := <-events:
				if got == want {
					return
				}
			case <-deadline:
				t.Fatalf("%q did not happen", want)
			}
		}
	}
	connect(t, a, b)
	await("up 2/1")
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	await("down 2 false")
	await("down 2 true")
	if a.Connected(2) {
		t.Error("a node that is gone is connected")
	}
	hello := b.self()
	hello.Incarnation = 2
	listener, err := net.Listen("tcp", hello.Address)
	if err != nil {
		t.Fatal(err)
	}
	c := New(Config{Self: func() Hello { return hello }, Listener: listener})
	defer c.Close()
	c.Start()
	c.SetPeers(map[int32]string{1: a.self().Address})
	await("up 2/2")
}

// TestFilesOverTCP sends files of all sizes by sendfile both ways at once.
func TestFilesOverTCP(t *testing.T) {
	fsys := vfs.OS
	small := newTestLog(t, fsys, t.TempDir(), 10, 500, false)
	large := newTestLog(t, fsys, t.TempDir(), 6, 300_000, false)
	for _, l := range []*testLog{small, large} {
		defer func() {
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}()
		r := l.batch(t, 0)
		if r.OSFile() == nil {
			t.Fatal("the log has no file of the operating system")
		}
		r.Release()
	}
	a, b := loopback(t)
	for _, m := range []*Mesh{a, b} {
		m.Handle(Append, func(msg *Message) {
			defer msg.Release()
			l, n := small, 10
			if len(msg.Payload) > 100_000 {
				l, n = large, 6
			}
			which := int(msg.Payload[0]) % n
			files, _ := l.some(t, "", which, (which+1)%n)
			msg.ReplyFiles(bytes.Clone(msg.Payload), files)
		})
	}
	connect(t, a, b)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	results := make(chan error)
	ask := func(m *Mesh, to int32, lane Lane, l *testLog, n int) {
		for i := range 20 {
			which := i % n
			head := fmt.Sprintf("%c%s", byte(which), strings.Repeat("h", i*600))
			files, payload := l.some(t, head, which)
			want := append(append(payload, l.batches[which]...), l.batches[(which+1)%n]...)
			resp, err := m.Call(ctx, to, lane, Frame{Kind: Append, Head: []byte(head), Files: files})
			if err == nil && !bytes.Equal(resp, want) {
				err = fmt.Errorf("request %d: answer of %d bytes is not the one of %d that was expected", i, len(resp), len(want))
			}
			if err != nil {
				results <- err
				return
			}
		}
		results <- nil
	}
	for _, lane := range []Lane{Bulk, Catchup} {
		go ask(a, 2, lane, small, 10)
		go ask(a, 2, lane, large, 6)
		go ask(b, 1, lane, large, 6)
	}
	for range 6 {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}
