package proctest_test

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// linked is a process, here a listener, behind a link; whoever connects says a
// digit first.
type linked struct {
	t        *testing.T
	links    *proctest.Links
	listener net.Listener
	address  string
}

func newLinked(t *testing.T) *linked {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	links := proctest.NewLinks(func(sent []byte) (int32, bool) {
		if len(sent) == 0 {
			return 0, false
		}
		return int32(sent[0] - '0'), true
	})
	address, err := links.Listen(2, listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		links.Close()
		listener.Close()
	})
	return &linked{t, links, listener, address}
}

// connect connects process 1 with process 2.
func (l *linked) connect() (one, two net.Conn) {
	l.t.Helper()
	one = l.dial()
	two, err := l.listener.Accept()
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { two.Close() })
	l.want(two, "1")
	return one, two
}

func (l *linked) dial() net.Conn {
	l.t.Helper()
	one, err := net.Dial("tcp", l.address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { one.Close() })
	l.send(one, "1")
	return one
}

func (l *linked) send(conn net.Conn, text string) {
	l.t.Helper()
	if _, err := conn.Write([]byte(text)); err != nil {
		l.t.Fatal(err)
	}
}

// want reads a text.
func (l *linked) want(conn net.Conn, text string) {
	l.t.Helper()
	if err := conn.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		l.t.Fatal(err)
	}
	buf := make([]byte, len(text))
	if _, err := io.ReadFull(conn, buf); err != nil || string(buf) != text {
		l.t.Fatalf("got %q, %v; want %q", buf, err, text)
	}
}

// nothing sees that nothing comes for a while.
func (l *linked) nothing(conn net.Conn) {
	l.t.Helper()
	if err := conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
		l.t.Fatal(err)
	}
	if n, err := conn.Read(make([]byte, 10)); n != 0 || !timedOut(err) {
		l.t.Fatalf("%d bytes came, %v", n, err)
	}
}

func timedOut(err error) bool {
	var ne net.Error
	return errors.As(err, &ne) && ne.Timeout()
}

func TestLinksCarryBothWays(t *testing.T) {
	l := newLinked(t)
	one, two := l.connect()
	l.send(one, "there")
	l.want(two, "there")
	l.send(two, "back")
	l.want(one, "back")
	if err := one.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, err := two.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the end of the other side is %v", err)
	}
	l.send(two, "still")
	l.want(one, "still")
}

func TestLinksBlockOneWay(t *testing.T) {
	l := newLinked(t)
	one, two := l.connect()
	l.links.Set(1, 2, proctest.Rule{Blocked: true})
	l.send(one, "held")
	l.send(two, "passes")
	l.want(one, "passes")
	l.nothing(two)
	l.links.Set(1, 2, proctest.Rule{})
	l.want(two, "held")
}

func TestLinksHideAnEndThatIsBlocked(t *testing.T) {
	l := newLinked(t)
	one, two := l.connect()
	l.links.Set(1, 2, proctest.Rule{Blocked: true})
	one.Close()
	l.nothing(two)
	l.links.Set(1, 2, proctest.Rule{})
	if err := two.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := two.Read(make([]byte, 1)); err == nil || timedOut(err) {
		t.Errorf("the end was not seen: %v", err)
	}
}

// A connection takes both ways.
func TestLinksConnectOnceNothingIsBlocked(t *testing.T) {
	l := newLinked(t)
	l.links.Set(2, 1, proctest.Rule{Blocked: true})
	l.dial()
	accepted := make(chan net.Conn, 1)
	go func() {
		defer close(accepted)
		if conn, err := l.listener.Accept(); err == nil {
			accepted <- conn
		}
	}()
	select {
	case <-accepted:
		t.Error("connected over a link that is blocked one way")
	case <-time.After(100 * time.Millisecond):
	}
	l.links.Set(2, 1, proctest.Rule{})
	if conn := <-accepted; conn == nil {
		t.Error("not connected")
	} else {
		l.want(conn, "1")
		conn.Close()
	}
}

func TestLinksDelay(t *testing.T) {
	l := newLinked(t)
	one, two := l.connect()
	l.links.Set(1, 2, proctest.Rule{Delay: 100 * time.Millisecond})
	began := time.Now()
	for range 10 {
		l.send(one, "x")
	}
	l.want(two, "xxxxxxxxxx")
	if took := time.Since(began); took < 100*time.Millisecond {
		t.Errorf("it came after %s", took)
	}
}

func TestLinksCut(t *testing.T) {
	l := newLinked(t)
	one, two := l.connect()
	l.links.Cut(2, 1)
	for _, conn := range []net.Conn{one, two} {
		if err := conn.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil || timedOut(err) {
			t.Errorf("a connection that was cut: %v", err)
		}
	}
	l.connect()
}

// A process that is not there refuses.
func TestLinksToNobody(t *testing.T) {
	l := newLinked(t)
	l.listener.Close()
	one := l.dial()
	if err := one.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := one.Read(make([]byte, 1)); err == nil || timedOut(err) {
		t.Errorf("connected to nobody: %v", err)
	}
}
