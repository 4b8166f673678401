package server

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/wait"
)

// turnAwayAfter is how long clients may queue up before they are turned away. A single node migrates its data
// within that time.
const turnAwayAfter = time.Second

// deadlineListener is a listener whose Accept can be interrupted without closing it.
type deadlineListener interface {
	net.Listener
	SetDeadline(time.Time) error
}

// turnAwayClients closes every new client connection, until the returned function is called. It is for a node that
// waits for the upgrade of its cluster, which can take hours. The older nodes still serve, and list this node as a
// broker. A client whose connection is closed tries one of them at once, instead of waiting for its timeout.
func (s *Server) turnAwayClients() (stop func()) {
	all := s.Broker.Listeners(queue.Internal{})
	for _, g := range s.gateways {
		all = append(all, g.Listener)
	}
	ctx, cancel := context.WithCancel(s.tasksCtx)
	var closers sync.WaitGroup
	for _, l := range all {
		if l, ok := l.(deadlineListener); ok {
			closers.Go(func() { closeConnections(ctx, l) })
		}
	}
	return func() {
		cancel()
		closers.Wait()
	}
}

// closeConnections accepts and closes connections until ctx ends, and leaves the listener as it was.
func closeConnections(ctx context.Context, l deadlineListener) {
	const poll = 100 * time.Millisecond
	if !wait.For(ctx, turnAwayAfter) {
		return
	}
	defer func() { _ = l.SetDeadline(time.Time{}) }() // this only fails for a closed listener
	for ctx.Err() == nil && l.SetDeadline(time.Now().Add(poll)) == nil {
		conn, err := l.Accept()
		if err == nil {
			_ = conn.Close() // nothing was written
		} else if !errors.Is(err, os.ErrDeadlineExceeded) {
			wait.For(ctx, poll) // for example, the process has too many open files
		}
	}
}
