package proctest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// Rule says what happens to the bytes from one process to another.
type Rule struct {
	// Blocked holds them back until the rule changes. This is like a network that loses
	// packets, which TCP then sends again. Meanwhile no connection between the two can be
	// made, and nobody sees one end.
	Blocked bool

	// Delay is how much later they arrive.
	Delay time.Duration
}

// Links has TCP proxies in front of processes that connect to each other. It recognizes who
// connects by the first bytes.
type Links struct {
	identify func(sent []byte) (from int32, known bool)
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	running  sync.WaitGroup

	mu      sync.Mutex
	rules   map[direction]Rule
	changed chan struct{} // closed and replaced when a rule changes
	conns   map[net.Conn]direction
	open    []net.Listener
	closed  bool
}

// direction is from one process to another.
type direction struct{ from, to int32 }

func (d direction) back() direction { return direction{d.to, d.from} }

// mostSentFirst is how many bytes identify may need to recognize the sender.
const mostSentFirst = 8 << 10

// NewLinks makes links without rules. identify gets everything that was sent over a
// connection so far. It is called again until it knows the sender.
func NewLinks(identify func(sent []byte) (from int32, known bool)) *Links {
	l := &Links{
		identify: identify, rules: map[direction]Rule{}, changed: make(chan struct{}),
		conns: map[net.Conn]direction{},
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Listen makes a proxy in front of the process to, which listens at target. The others
// connect to the address that Listen returns.
func (l *Links) Listen(to int32, target string) (address string, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return "", errors.Join(net.ErrClosed, listener.Close())
	}
	l.open = append(l.open, listener)
	l.running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return // it is closed
			}
			l.running.Go(func() { l.serve(conn, to, target) })
		}
	})
	return listener.Addr().String(), nil
}

// Set sets the rule for the bytes from one process to another.
func (l *Links) Set(from, to int32, r Rule) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rules[direction{from, to}] = r
	close(l.changed)
	l.changed = make(chan struct{})
}

// Cut ends the connections between two processes.
func (l *Links) Cut(a, b int32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for conn, d := range l.conns {
		if d == (direction{a, b}) || d == (direction{b, a}) {
			reset(conn)
		}
	}
}

// Close ends all proxies and connections, and waits for everything that runs.
func (l *Links) Close() {
	l.cancel()
	l.mu.Lock()
	l.closed = true
	for _, listener := range l.open {
		_ = listener.Close()
	}
	for conn := range l.conns {
		reset(conn)
	}
	l.mu.Unlock()
	l.running.Wait()
}

// reset ends a connection in such a way that the other end sees an error.
func reset(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}

// keep adds a connection to those that Close will close. It returns false if the Links are
// closed already.
func (l *Links) keep(conn net.Conn, d direction) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.conns[conn] = d
	return true
}

func (l *Links) drop(conn net.Conn) {
	l.mu.Lock()
	delete(l.conns, conn)
	l.mu.Unlock()
	reset(conn)
}

// await waits until none of the directions is blocked. It returns false if the Links are
// closed.
func (l *Links) await(ds ...direction) bool {
	for {
		l.mu.Lock()
		blocked := false
		for _, d := range ds {
			blocked = blocked || l.rules[d].Blocked
		}
		changed := l.changed
		l.mu.Unlock()
		if !blocked {
			return l.ctx.Err() == nil
		}
		select {
		case <-changed:
		case <-l.ctx.Done():
			return false
		}
	}
}

func (l *Links) delay(d direction) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rules[d].Delay
}

// serve handles one connection.
func (l *Links) serve(conn net.Conn, to int32, target string) {
	if !l.keep(conn, direction{to, to}) {
		reset(conn)
		return
	}
	defer l.drop(conn)
	first, from, known := l.first(conn)
	d := direction{from, to}
	if !known || !l.keep(conn, d) || !l.await(d, d.back()) {
		return
	}
	var dialer net.Dialer
	onward, err := dialer.DialContext(l.ctx, "tcp", target)
	if err != nil {
		return
	}
	if !l.keep(onward, d) {
		reset(onward)
		return
	}
	defer l.drop(onward)
	var both sync.WaitGroup
	both.Go(func() { l.carry(d, onward, conn, first) })
	both.Go(func() { l.carry(d.back(), conn, onward, nil) })
	both.Wait()
}

// first reads until the sender is known.
func (l *Links) first(conn net.Conn) (sent []byte, from int32, known bool) {
	buf := make([]byte, mostSentFirst)
	for n := 0; n < len(buf); {
		more, err := conn.Read(buf[n:])
		n += more
		if from, known = l.identify(buf[:n]); known || err != nil {
			return buf[:n], from, known
		}
	}
	return nil, 0, false
}

// chunk is a piece of data that arrives together.
type chunk struct {
	bytes []byte
	due   time.Time
}

// carry passes on what src sends to dst, as the rules say, and its end too.
func (l *Links) carry(d direction, dst, src net.Conn, first []byte) {
	chunks := make(chan chunk, 16)
	orderly := false
	var reading sync.WaitGroup
	reading.Go(func() {
		defer close(chunks)
		orderly = l.read(d, src, first, chunks)
	})
	intact := true
	for c := range chunks {
		if intact = intact && l.deliver(d, dst, c); !intact && l.await(d.back()) {
			reset(src) // this tells it that dst is gone
		}
	}
	reading.Wait()
	if !intact || !l.await(d) {
		return
	}
	if tcp, ok := dst.(*net.TCPConn); ok && orderly {
		_ = tcp.CloseWrite()
		return
	}
	reset(dst)
}

// read passes on what src sends until it ends. It reports whether the end was a normal one.
func (l *Links) read(d direction, src net.Conn, first []byte, chunks chan<- chunk) (orderly bool) {
	buf := make([]byte, 32<<10)
	for {
		if len(first) > 0 {
			chunks <- chunk{first, time.Now().Add(l.delay(d))}
		}
		n, err := src.Read(buf)
		first = bytes.Clone(buf[:n])
		if err != nil && n == 0 {
			return errors.Is(err, io.EOF)
		}
	}
}

// deliver writes a chunk when it is due and allowed to pass.
func (l *Links) deliver(d direction, dst net.Conn, c chunk) bool {
	if left := time.Until(c.due); left > 0 && !wait.For(l.ctx, left) {
		return false
	}
	if !l.await(d) {
		return false
	}
	_, err := dst.Write(c.bytes)
	return err == nil
}
