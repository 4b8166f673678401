package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/internal/testing/simnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testPort = 9093

// testNet is some nodes of one cluster over a network in memory.
type testNet struct {
	t   *testing.T
	net *simnet.Network
}

func newTestNet(t *testing.T) *testNet {
	n := &testNet{t, simnet.New(simnet.Config{Seed: 1, KeepBytes: 1 << 20})}
	t.Cleanup(n.net.Close)
	return n
}

func (n *testNet) address(id int32) string {
	return fmt.Sprintf("%s:%d", n.net.Host(int(id)).IP(), testPort)
}

// testNode is one process.
type testNode struct {
	*Mesh
	t     *testing.T
	id    int32
	hello Hello
	log   *safeBuffer

	mu     sync.Mutex
	events []string
	got    []string
}

// safeBuffer is a log that tests read while it is written.
type safeBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *safeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *safeBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func testHello(id int32, incarnation uint64) Hello {
	return Hello{
		ClusterID: "cluster", NodeID: id, Directory: [16]byte{byte(id)}, Incarnation: incarnation,
		MinFormat: 1, MaxFormat: 1, Version: "test", History: "long",
	}
}

// start starts a process of a node. Appends are echoed, notices of commits and
// votes are noted.
func (n *testNet) start(hello Hello, change func(*Config)) *testNode {
	n.t.Helper()
	id := hello.NodeID
	host := n.net.Host(int(id))
	hello.Address = n.address(id)
	x := &testNode{t: n.t, id: id, hello: hello, log: &safeBuffer{}}
	listener, err := host.Listen(testPort)
	if err != nil {
		n.t.Fatal(err)
	}
	cfg := Config{
		Self: func() Hello { return x.hello }, Listener: listener, Dial: host.Dial,
		Up:     func(node int32, incarnation uint64) { x.note("up %d/%d", node, incarnation) },
		Down:   func(node int32, refused bool) { x.note("down %d %v", node, refused) },
		Logger: slog.New(slog.NewTextHandler(x.log, nil)),
	}
	if change != nil {
		change(&cfg)
	}
	x.Mesh = New(cfg)
	x.Handle(Append, func(m *Message) {
		defer m.Release()
		m.Reply(append([]byte("re:"), m.Payload...))
	})
	x.Handle(CommitNews, func(m *Message) {
		defer m.Release()
		x.mu.Lock()
		defer x.mu.Unlock()
		x.got = append(x.got, fmt.Sprintf("%d/%d %s", m.From.NodeID, m.From.Incarnation, m.Payload))
	})
	x.Start()
	return x
}

func (x *testNode) note(format string, args ...any) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.events = append(x.events, fmt.Sprintf(format, args...))
}

func (x *testNode) takeEvents() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	text := strings.Join(x.events, ", ")
	x.events = nil
	return text
}

func (x *testNode) takeGot() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	got := x.got
	x.got = nil
	return got
}

func (x *testNode) close() {
	x.t.Helper()
	if err := x.Close(); err != nil {
		x.t.Errorf("close node %d: %v", x.id, err)
	}
}

// peers makes nodes each other's peers.
func (n *testNet) peers(nodes ...*testNode) {
	for _, x := range nodes {
		m := map[int32]string{}
		for _, y := range nodes {
			m[y.id] = n.address(y.id)
		}
		x.SetPeers(m)
	}
}

func (x *testNode) echo(to int32, lane Lane, text string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	resp, err := x.Call(ctx, to, lane, Frame{Kind: Append, Head: []byte(text)})
	if err == nil && string(resp) != "re:"+text {
		err = fmt.Errorf("answer to %.20q (%d bytes) is %.20q (%d bytes)", text, len(text), resp, len(resp))
	}
	return err
}

// simulate runs a test in a bubble.
func simulate(t *testing.T, f func(t *testing.T, n *testNet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newTestNet(t)) })
}

func TestRequestsAndNotices(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.start(testHello(1, 11), nil), n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		if err := a.echo(2, Urgent, "early"); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a request before there are peers: %v", err)
		}
		n.peers(a, b)
		pass(100 * time.Millisecond)
		if got := a.takeEvents() + "; " + b.takeEvents(); got != "up 2/22; up 1/11" {
			t.Errorf("callbacks: %s", got)
		}
		for _, lane := range []Lane{Urgent, Bulk, Catchup} {
			for _, size := range []int{0, 1, 5000, 100_000, 3 << 20} {
				if err := a.echo(2, lane, strings.Repeat("x", size)); err != nil {
					t.Errorf("%v lane, %d bytes: %v", lane, size, err)
				}
				if err := b.echo(1, lane, strings.Repeat("y", size)); err != nil {
					t.Errorf("%v lane, %d bytes, back: %v", lane, size, err)
				}
			}
		}
		for i := range 100 {
			if err := a.Notify(2, Urgent, Frame{Kind: CommitNews, Head: fmt.Append(nil, i)}); err != nil {
				t.Fatal(err)
			}
		}
		pass(100 * time.Millisecond)
		got := b.takeGot()
		for i, text := range got {
			if want := fmt.Sprintf("1/11 %d", i); text != want {
				t.Fatalf("notice %d is %q, not %q", i, text, want)
			}
		}
		if len(got) != 100 {
			t.Errorf("%d notices of 100 came", len(got))
		}
		_, err := a.Call(t.Context(), 2, Bulk, Frame{Kind: Vote})
		var refusal *RefusedError
		if !errors.As(err, &refusal) || !strings.Contains(refusal.Text, "vote requests are not served") {
			t.Errorf("a kind that nobody handles: %v", err)
		}
		if err := a.echo(1, Urgent, "self"); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a request to itself: %v", err)
		}
	})
}

func TestRestartedPeerIsConnectedAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.start(testHello(1, 11), nil), n.start(testHello(2, 22), nil)
		defer a.close()
		n.peers(a, b)
		pass(100 * time.Millisecond)
		n.net.Host(2).Stop(false)
		b.close()
		pass(100 * time.Millisecond)
		if got := a.takeEvents(); !strings.HasPrefix(got, "up 2/22, down 2 false, down 2 true") {
			t.Errorf("callbacks when the process is gone: %s", got)
		}
		pass(10 * time.Second)
		a.takeEvents()
		n.net.Host(2).Start()
		c := n.start(testHello(2, 23), nil)
		defer c.close()
		n.peers(a, c)
		pass(30 * time.Millisecond)
		if err := a.echo(2, Bulk, "again"); err != nil {
			t.Error(err)
		}
		if got := a.takeEvents(); got != "up 2/23" {
			t.Errorf("callbacks after the restart: %s", got)
		}
	})
}

// Otherwise a wrong address would show only when a node restarts.
func TestFormerAddressIsNotUsed(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.start(testHello(1, 11), nil), n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		n.peers(a, b)
		pass(100 * time.Millisecond)
		a.SetPeers(map[int32]string{2: n.address(9)})
		pass(100 * time.Millisecond)
		if err := a.echo(2, Bulk, "wrong"); err == nil {
			t.Error("the node is reached at an address that it no longer has")
		}
		n.peers(a, b)
		pass(time.Second)
		if err := a.echo(2, Bulk, "right"); err != nil {
			t.Error(err)
		}
	})
}

func TestCallAddress(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		foreign := testHello(1, 11)
		foreign.ClusterID = ""
		admit := func(c *Config) {
			c.Admit = func(h Hello) error {
				if h.ClusterID != "cluster" {
					return fmt.Errorf("cluster %q is another one", h.ClusterID)
				}
				return nil
			}
		}
		a, b := n.start(foreign, nil), n.start(testHello(2, 22), admit)
		defer a.close()
		defer b.close()
		b.handlers[Discover] = b.handlers[Append]
		hello, resp, err := a.CallAddress(t.Context(), n.address(2), Frame{Kind: Discover, Head: []byte("who")})
		if err != nil || string(resp) != "re:who" || hello.NodeID != 2 || hello.ClusterID != "cluster" {
			t.Errorf("discovered %+v, answer %q, %v", hello, resp, err)
		}
		_, _, err = a.CallAddress(t.Context(), n.address(2), Frame{Kind: Append})
		var refusal *RefusedError
		if !errors.As(err, &refusal) || !strings.Contains(refusal.Text, "another one") {
			t.Errorf("a request that only members may make: %v", err)
		}
		hello, _, err = b.CallAddress(t.Context(), n.address(2), Frame{Kind: Discover})
		if !errors.Is(err, ErrSelf) || hello.NodeID != 2 {
			t.Errorf("a call to itself: %+v, %v", hello, err)
		}
		if _, _, err := a.CallAddress(t.Context(), n.net.Host(3).IP()+":1", Frame{Kind: Discover}); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a call to nobody: %v", err)
		}
	})
}

// pass lets virtual time pass, and all that happens in it.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
