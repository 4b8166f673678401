package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/simnet"
)

// pair is two nodes that are connected.
func (n *testNet) pair(change func(*Config)) (a, b *testNode) {
	n.t.Helper()
	a, b = n.start(testHello(1, 11), change), n.start(testHello(2, 22), change)
	n.peers(a, b)
	pass(100 * time.Millisecond)
	if !a.Connected(2) || !b.Connected(1) {
		n.t.Fatalf("nodes are not connected:\n%s%s", a.log, b.log)
	}
	a.takeEvents()
	b.takeEvents()
	return a, b
}

func (n *testNet) cutOff(a, b int, way func(from, to *simnet.Host)) {
	way(n.net.Host(a), n.net.Host(b))
	way(n.net.Host(b), n.net.Host(a))
}

func TestPartitionHeals(t *testing.T) {
	for name, oneWay := range map[string]bool{"both ways": false, "one way": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, n *testNet) {
				a, b := n.pair(nil)
				defer a.close()
				defer b.close()
				if oneWay {
					n.net.Block(n.net.Host(1), n.net.Host(2))
				} else {
					n.cutOff(1, 2, n.net.Block)
				}
				began := time.Now()
				if err := a.echo(2, Urgent, "in vain"); !errors.Is(err, ErrLost) {
					t.Errorf("a request into a partition: %v", err)
				}
				if took := time.Since(began); took > silentUrgent+2*checkInterval {
					t.Errorf("the loss was noticed after %v", took)
				}
				pass(time.Minute)
				if got := a.takeEvents(); got != "down 2 false" {
					t.Errorf("callbacks in a partition: %s", got)
				}
				if err := a.echo(2, Bulk, "in vain"); !errors.Is(err, ErrNotConnected) {
					t.Errorf("a request on the bulk lane: %v", err)
				}
				n.net.HealAll()
				pass(2 * time.Second)
				for _, lane := range []Lane{Urgent, Bulk, Catchup} {
					if err := errors.Join(a.echo(2, lane, "healed"), b.echo(1, lane, "healed")); err != nil {
						t.Errorf("%v lane, after the partition: %v", lane, err)
					}
				}
			})
		})
	}
}

func TestPeerThatLosesItsPower(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		defer a.close()
		n.net.Host(2).Stop(true)
		b.close()
		pass(silentUrgent + 2*checkInterval)
		if got := a.takeEvents(); got != "down 2 false" || a.Connected(2) {
			t.Errorf("callbacks: %q, connected %v", got, a.Connected(2))
		}
		pass(time.Minute)
		n.net.Host(2).Start()
		b = n.start(testHello(2, 23), nil)
		defer b.close()
		n.peers(a, b)
		pass(100 * time.Millisecond)
		if got := a.takeEvents(); !strings.HasSuffix(got, "up 2/23") || strings.Count(got, "up") != 1 {
			t.Errorf("callbacks after the power is back: %s", got)
		}
		if err := a.echo(2, Bulk, "again"); err != nil {
			t.Error(err)
		}
	})
}

// TestBulkLaneComesBack ends the bulk lane alone: whoever waits for it is told
// when it is there again.
func TestBulkLaneComesBack(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		defer a.close()
		defer b.close()
		pass(2 * time.Second)
		a.to(2, Bulk).close(errors.New("for the test"))
		pass(20 * time.Millisecond)
		if got := a.takeEvents(); got != "up 2/22" {
			t.Errorf("callbacks: %s", got)
		}
		if err := a.echo(2, Bulk, "back"); err != nil {
			t.Error(err)
		}
	})
}

// TestRemovedNodeIsCutOff has a node that is none of the peers be connected, and
// then not admitted any more.
func TestRemovedNodeIsCutOff(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		var removed atomic.Bool
		a := n.start(testHello(1, 11), func(c *Config) {
			c.Admit = func(Hello) error {
				if removed.Load() {
					return errors.New("it was removed")
				}
				return nil
			}
		})
		b := n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		b.SetPeers(map[int32]string{1: n.address(1)})
		pass(2 * time.Second)
		if err := b.echo(1, Urgent, "not known yet"); err != nil {
			t.Errorf("a request of a node that this one has no address of: %v", err)
		}
		removed.Store(true)
		a.SetPeers(nil)
		pass(100 * time.Millisecond)
		if err := b.echo(1, Urgent, "removed"); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a request of a removed node: %v", err)
		}
	})
}

// TestCutsWithinFrames cuts connections while frames of all sizes are on their
// way: each request ends exactly once, and none with another's answer.
func TestCutsWithinFrames(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		var finished, ok, lost, away atomic.Int64
		sent := int64(0)
		for round := range 60 {
			for i, size := range []int{10, 3000, 50_000, 900_000} {
				text := fmt.Sprintf("%d.%d:%s", round, i, strings.Repeat("z", size))
				lane := Lane((round + i) % lanes)
				x, to := a, int32(2)
				if i%2 == 1 {
					x, to = b, 1
				}
				sent++
				once := new(atomic.Bool)
				x.Request(to, lane, Frame{Kind: Append, Head: []byte(text)}, func(resp []byte, err error) {
					if once.Swap(true) {
						t.Errorf("request %d.%d ended twice", round, i)
					}
					finished.Add(1)
					switch {
					case err == nil && string(resp) == "re:"+text:
						ok.Add(1)
					case errors.Is(err, ErrLost):
						lost.Add(1)
					case errors.Is(err, ErrNotConnected):
						away.Add(1)
					default:
						t.Errorf("request %d.%d: answer %.30q of %d bytes, %v", round, i, resp, len(resp), err)
					}
				})
			}
			pass(time.Duration(round%7) * time.Millisecond)
			if round%3 == 0 {
				n.net.Cut(n.net.Host(1), n.net.Host(2), 2)
			}
			if round%20 == 19 {
				pass(time.Second)
			}
		}
		pass(3 * time.Second)
		if err := errors.Join(a.echo(2, Bulk, "after"), b.echo(1, Bulk, "after")); err != nil {
			t.Error(err)
		}
		a.close()
		b.close()
		t.Logf("%d requests: %d answered, %d lost, %d not sent", sent, ok.Load(), lost.Load(), away.Load())
		if finished.Load() != sent || ok.Load() == 0 || lost.Load() == 0 {
			t.Errorf("of %d requests %d ended, %d with an answer, %d were lost", sent, finished.Load(), ok.Load(), lost.Load())
		}
	})
}

// TestReplayedStreams sends again what connections have sent: nothing of it is
// handled, and it replaces no connection.
func TestReplayedStreams(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		defer a.close()
		defer b.close()
		for i := range 20 {
			if err := a.Notify(2, Urgent, Frame{Kind: CommitNews, Head: fmt.Append(nil, i)}); err != nil {
				t.Fatal(err)
			}
		}
		pass(10 * time.Millisecond)
		n.net.Cut(n.net.Host(1), n.net.Host(2), 1)
		pass(time.Second)
		if got := b.takeGot(); len(got) != 20 {
			t.Fatalf("%d notices of 20 came", len(got))
		}
		a.takeEvents()
		b.takeEvents()
		replayed := 0
		for range 40 {
			if n.net.Replay(fmt.Sprint(testPort)) {
				replayed++
			}
			pass(50 * time.Millisecond)
		}
		pass(20 * time.Second)
		if replayed < 20 {
			t.Errorf("only %d streams were replayed", replayed)
		}
		if got := b.takeGot(); len(got) != 0 {
			t.Errorf("replayed notices were handled: %q", got)
		}
		if got := a.takeEvents() + b.takeEvents(); got != "" {
			t.Errorf("replayed streams made this happen: %s", got)
		}
		if err := a.echo(2, Urgent, "still there"); err != nil {
			t.Error(err)
		}
	})
}

// TestFormerProcessIsCutOff runs two processes of one node at once: as soon as
// the newer one has connected, nothing of the older one is handled.
func TestFormerProcessIsCutOff(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		defer a.close()
		defer b.close()
		stop := make(chan struct{})
		talking := make(chan struct{})
		go func() {
			defer close(talking)
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Millisecond):
					_ = b.Notify(1, Urgent, Frame{Kind: CommitNews, Head: []byte("former")})
				}
			}
		}()
		third := n.startNewer()
		defer third.close()
		pass(20 * time.Millisecond)
		third.SetPeers(map[int32]string{1: n.address(1)})
		pass(50 * time.Millisecond)
		for range 100 {
			_ = third.Notify(1, Urgent, Frame{Kind: CommitNews, Head: []byte("current")})
			pass(5 * time.Millisecond)
		}
		a.SetPeers(map[int32]string{2: n.address(3)})
		pass(2 * time.Second)
		close(stop)
		<-talking
		got := a.takeGot()
		var former, current int
		for _, text := range got {
			switch {
			case text == "2/33 current":
				current++
			case current > 0:
				t.Fatalf("%q came after the newer process had spoken", text)
			default:
				former++
			}
		}
		if former < 10 || current < 50 {
			t.Errorf("%d notices of the former process came, %d of the current one", former, current)
		}
		if !strings.Contains(b.log.String(), "process 22 of node 2 is not its current one") {
			t.Errorf("the former process was not told why it is refused:\n%s", b.log)
		}
		if err := a.echo(2, Bulk, "to the newer one"); err != nil {
			t.Error(err)
		}
	})
}

// startNewer starts a newer process of node 2, on host 3.
func (n *testNet) startNewer() *testNode {
	return n.start(testHello(3, 33), func(c *Config) {
		self := c.Self
		c.Self = func() Hello {
			h := self()
			h.NodeID, h.Directory = 2, [16]byte{2}
			return h
		}
	})
}

// TestWhatWasReadAheadOfAFormerProcess has frames of a process wait for a
// handler when its successor connects: they are not handled any more.
func TestWhatWasReadAheadOfAFormerProcess(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		defer a.close()
		defer b.close()
		gate := make(chan struct{})
		var handled atomic.Int64
		a.handlers[Vote] = func(m *Message) {
			defer m.Release()
			if handled.Add(1) == 1 {
				<-gate
			}
		}
		for range 50 {
			if err := b.Notify(1, Bulk, Frame{Kind: Vote}); err != nil {
				t.Fatal(err)
			}
		}
		pass(50 * time.Millisecond)
		third := n.startNewer()
		defer third.close()
		third.SetPeers(map[int32]string{1: n.address(1)})
		pass(50 * time.Millisecond)
		if err := third.echo(1, Urgent, "the urgent lane does not wait"); err != nil {
			t.Error(err)
		}
		if err := third.Notify(1, Bulk, Frame{Kind: CommitNews, Head: []byte("behind")}); err != nil {
			t.Error(err)
		}
		pass(50 * time.Millisecond)
		if got := a.takeGot(); len(got) > 0 {
			t.Errorf("%q was handled beside a frame of the former process on the same lane", got)
		}
		close(gate)
		pass(50 * time.Millisecond)
		if got := a.takeGot(); len(got) != 1 || handled.Load() != 1 {
			t.Errorf("%d frames of the former process were handled, and %q", handled.Load(), got)
		}
	})
}

func TestPeersAreLeftOutAndMove(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		defer a.close()
		defer b.close()
		a.SetPeers(nil)
		b.SetPeers(nil)
		pass(5 * time.Second)
		if got := n.net.Connections(); got != 0 {
			t.Errorf("%d ends of connections are left", got)
		}
		if got := a.takeEvents() + b.takeEvents(); got != "" {
			t.Errorf("callbacks for nodes that are no peers any more: %s", got)
		}
		a.SetPeers(map[int32]string{2: n.net.Host(9).IP() + ":1"})
		b.SetPeers(map[int32]string{})
		pass(3 * time.Second)
		n.peers(a)
		a.SetPeers(map[int32]string{2: n.address(2)})
		pass(2 * time.Second)
		if err := a.echo(2, Bulk, "moved"); err != nil {
			t.Error(err)
		}
		if b.Connected(1) {
			t.Error("a node is connected to one that it has no address of")
		}
	})
}

func TestWrongNodeAtAnAddress(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.start(testHello(1, 11), nil), n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		a.SetPeers(map[int32]string{3: n.address(2), 4: n.address(1)})
		pass(5 * time.Second)
		if a.Connected(3) || a.Connected(2) || a.Connected(4) {
			t.Error("a node is taken for another one")
		}
		if !strings.Contains(a.log.String(), "the address is that of node 2, not of node 3") || !strings.Contains(a.log.String(), ErrSelf.Error()) {
			t.Errorf("the log does not say what is wrong:\n%s", a.log)
		}
		if lines := strings.Count(a.log.String(), "\n"); lines > 10 {
			t.Errorf("%d lines in 5 s", lines)
		}
	})
}

func TestCloseEndsWhatWaits(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(nil)
		var held []*Message
		got := make(chan struct{}, 10)
		b.handlers[Vote] = func(m *Message) { held = append(held, m); got <- struct{}{} }
		ended := make(chan error, 2)
		for _, lane := range []Lane{Urgent, Bulk} {
			a.Request(2, lane, Frame{Kind: Vote}, func(_ []byte, err error) { ended <- err })
			<-got
		}
		b.close()
		for _, m := range held {
			m.Reply([]byte("too late"))
			m.Reply([]byte("and twice"))
			m.Release()
			m.Release()
		}
		for range 2 {
			if err := <-ended; !errors.Is(err, ErrLost) {
				t.Errorf("a request to a node that stopped: %v", err)
			}
		}
		a.close()
		a.close()
		a.SetPeers(map[int32]string{2: n.address(2)})
		if err := a.echo(2, Urgent, "closed"); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a request on a closed mesh: %v", err)
		}
		if _, _, err := a.CallAddress(t.Context(), n.address(2), Frame{Kind: Discover}); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a call on a closed mesh: %v", err)
		}
	})
}

// TestSlowPeerFillsItsQueue holds up a handler: what is above the queue's bound
// is refused at once, the rest is answered later, and other lanes go on.
func TestSlowPeerFillsItsQueue(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		const frame = 100_000
		a, b := n.pair(func(c *Config) { c.QueueBytes = 20 * frame })
		defer a.close()
		defer b.close()
		gate := make(chan struct{})
		b.handlers[Vote] = func(m *Message) {
			<-gate
			m.Release()
			m.Reply(nil)
		}
		full, ok := 0, 0
		done := make(chan error, 100)
		for range 100 {
			a.Request(2, Bulk, Frame{Kind: Vote, Head: make([]byte, frame)}, func(_ []byte, err error) { done <- err })
		}
		for len(done) > 0 {
			if err := <-done; !errors.Is(err, ErrQueueFull) {
				t.Fatalf("a request to a slow peer: %v", err)
			}
			full++
		}
		if full < 60 || full > 90 {
			t.Errorf("%d of 100 requests were above the bound", full)
		}
		pass(time.Minute) // it is held up by itself: not a reason to end the connection there
		if err := a.echo(2, Urgent, "meanwhile"); err != nil {
			t.Errorf("the urgent lane of a slow peer: %v", err)
		}
		close(gate)
		for range 100 - full {
			if err := <-done; err == nil {
				ok++
			} else if !errors.Is(err, ErrLost) && !errors.Is(err, ErrNotConnected) {
				t.Error(err)
			}
		}
		pass(2 * time.Second)
		if err := a.echo(2, Bulk, "later"); err != nil {
			t.Error(err)
		}
		if got := a.queuedBytes(Bulk); got != 0 {
			t.Errorf("%d bytes are counted as queued in an empty queue", got)
		}
	})
}

// TestLargeFrames sends frames that are larger than the queue, while others wait there,
// and than what room is made for at once.
func TestLargeFrames(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(func(c *Config) { c.QueueBytes = 1 << 20 })
		defer a.close()
		defer b.close()
		b.handlers[Vote] = func(m *Message) {
			sum := crc32.ChecksumIEEE(m.Payload)
			m.Release()
			m.Reply(binary.BigEndian.AppendUint32(nil, sum))
		}
		done := make(chan error, 2)
		for _, size := range []int{400 << 10, 2*promisedBytes + 1000} {
			payload := make([]byte, size)
			for i := range payload {
				payload[i] = byte(i ^ i>>8 ^ i>>16)
			}
			a.Request(2, Bulk, Frame{Kind: Vote, Head: payload}, func(resp []byte, err error) {
				if err == nil && binary.BigEndian.Uint32(resp) != crc32.ChecksumIEEE(payload) {
					err = errors.New("it has other bytes")
				}
				done <- err
			})
		}
		for range 2 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}

// TestAnswersThatNobodyReads asks for more than the answers' queue takes.
func TestAnswersThatNobodyReads(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.pair(func(c *Config) { c.QueueBytes = 1 << 20 })
		defer a.close()
		defer b.close()
		b.handlers[Vote] = func(m *Message) {
			m.Release()
			m.Reply(make([]byte, 300_000))
		}
		gate := make(chan struct{})
		var answered, refused int
		done := make(chan struct{}, 20)
		for i := range 20 {
			a.Request(2, Bulk, Frame{Kind: Vote}, func(_ []byte, err error) {
				if i == 0 {
					<-gate
				}
				var refusal *RefusedError
				switch {
				case err == nil:
					answered++
				case errors.As(err, &refusal) && strings.Contains(refusal.Text, "no room for the answer"):
					refused++
				default:
					t.Errorf("request %d: %v", i, err)
				}
				done <- struct{}{}
			})
		}
		pass(time.Second)
		close(gate)
		for range 20 {
			<-done
		}
		if answered < 3 || refused < 3 {
			t.Errorf("%d requests were answered, %d refused", answered, refused)
		}
	})
}

func TestFrameAboveThePeersLimit(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a := n.start(testHello(1, 11), nil)
		b := n.start(testHello(2, 22), func(c *Config) { c.MaxFrameBytes = 1000 })
		defer a.close()
		defer b.close()
		n.peers(a, b)
		pass(100 * time.Millisecond)
		if err := a.echo(2, Bulk, strings.Repeat("x", 1001)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("a frame above the peer's limit: %v", err)
		}
		if line := a.log.String(); !strings.Contains(line, "too large for another node") || !strings.Contains(line, "peer=2") {
			t.Errorf("logged is %q", line)
		}
		// What it may send is the other's limit.
		var refusal *RefusedError
		if err := a.echo(2, Bulk, strings.Repeat("x", 1000)); err != nil {
			t.Errorf("a frame at the peer's limit: %v", err)
		}
		if err := b.echo(1, Bulk, strings.Repeat("x", 1000)); !errors.As(err, &refusal) {
			t.Errorf("a request whose answer is above the limit: %v", err)
		}
	})
}

// TestClaimIsRefused has a process connect whose claim to be its node is refused: the one
// that is there is not disturbed.
func TestClaimIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		var claims sync.Map
		a := n.start(testHello(1, 11), func(c *Config) {
			c.Claim = func(h Hello) error {
				claims.Store(h.Incarnation, h.History)
				if h.Incarnation == 33 {
					return errors.New("it is a copy")
				}
				return nil
			}
		})
		b := n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		n.peers(a, b)
		pass(100 * time.Millisecond)
		a.takeEvents()
		other := n.startNewer()
		defer other.close()
		other.SetPeers(map[int32]string{1: n.address(1)})
		for range 100 {
			if err := b.echo(1, Bulk, "still there"); err != nil {
				t.Fatal(err)
			}
			pass(20 * time.Millisecond)
		}
		if process, connected := a.Process(2); process != 22 || !connected || a.takeEvents() != "" {
			t.Errorf("process %d is node 2, connected: %v", process, connected)
		}
		if !strings.Contains(other.log.String(), "it is a copy") {
			t.Errorf("the other process was not told why it is refused:\n%s", other.log)
		}
		for _, process := range []uint64{22, 33} {
			if history, _ := claims.Load(process); history != "long" {
				t.Errorf("process %d claimed with the history %v", process, history)
			}
		}
	})
}
