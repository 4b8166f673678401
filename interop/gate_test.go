package interop

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// gate is an address of a broker that holds produce requests up while it is shut. It also counts fetches.
type gate struct {
	listener net.Listener
	to       atomic.Pointer[string] // nil: the broker does not run yet
	clients  atomic.Int64           // how many connections there have been

	mu struct {
		sync.Mutex
		shut chan struct{} // closed when it is opened; nil: it is open
		seen chan struct{} // closed at the next produce request; nil: nobody waits for it

		fetches map[net.Conn]int // since the last call of mostFetches
	}
}

func newGate(t *testing.T) *gate {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gate{listener: l}
	g.mu.fetches = map[net.Conn]int{}
	var pipes sync.WaitGroup
	pipes.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			g.clients.Add(1)
			pipes.Go(func() { g.pipe(client) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		g.open()
		pipes.Wait()
	})
	return g
}

func (g *gate) address() string { return g.listener.Addr().String() }

// watch gives a channel that is closed at the next produce request.
func (g *gate) watch() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.seen = make(chan struct{})
	return g.mu.seen
}

// close shuts the gate, and watches it.
func (g *gate) close() <-chan struct{} {
	g.mu.Lock()
	if g.mu.shut == nil {
		g.mu.shut = make(chan struct{})
	}
	g.mu.Unlock()
	return g.watch()
}

func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.shut != nil {
		close(g.mu.shut)
		g.mu.shut = nil
	}
}

// produce lets a produce request pass, or waits.
func (g *gate) produce() {
	g.mu.Lock()
	if g.mu.seen != nil {
		close(g.mu.seen)
		g.mu.seen = nil
	}
	shut := g.mu.shut
	g.mu.Unlock()
	if shut != nil {
		<-shut
	}
}

func (g *gate) countFetch(client net.Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.fetches[client]++
}

// mostFetches returns how many fetches the busiest connection has sent since the last call.
func (g *gate) mostFetches() (most int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, count := range g.mu.fetches {
		most = max(most, count)
	}
	clear(g.mu.fetches)
	return most
}

// pipe connects a client to the broker until one of them ends that.
func (g *gate) pipe(client net.Conn) {
	defer client.Close()
	to := g.to.Load()
	if to == nil {
		return
	}
	server, err := net.Dial("tcp", *to)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		defer client.Close()
		_, _ = io.Copy(client, server)
	}()
	var head [6]byte // a request's size and API key
	for {
		if _, err := io.ReadFull(client, head[:]); err != nil {
			return
		}
		switch binary.BigEndian.Uint16(head[4:]) {
		case uint16(kmsg.Produce):
			g.produce()
		case uint16(kmsg.Fetch):
			g.countFetch(client)
		}
		if _, err := server.Write(head[:]); err != nil {
			return
		}
		if _, err := io.CopyN(server, client, int64(binary.BigEndian.Uint32(head[:]))-2); err != nil {
			return
		}
	}
}
