package server

import (
	"context"
	"fmt"
	"net"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue"
)

// pauseListeners closes the ports for clients, and returns a function that opens them again. It is for a node that
// waits for the upgrade of its cluster, which can take hours, and it must be called before the node serves.
//
// Clients handle a refused connection like a node that is down: they try another node, or wait. If the ports stayed
// open, clients would hang until their timeout. If connections were accepted and closed, clients would report a
// wrong TLS setting and give up.
func (s *Server) pauseListeners() (resume func(context.Context) error) {
	all := s.Broker.Listeners(queue.Internal{})
	for _, g := range s.gateways {
		all = append(all, &g.Listener)
	}
	var paused []*net.Listener
	for _, l := range all {
		if tcp, ok := (*l).(*net.TCPListener); ok { // a test's listener in memory cannot be opened again
			_ = tcp.Close() // it has no connections that could lose data
			paused = append(paused, l)
		}
	}
	return func(ctx context.Context) error {
		for _, l := range paused {
			reopened, err := gateway.Listen(ctx, (*l).Addr().String())
			if err != nil {
				return fmt.Errorf("listen for clients after the upgrade: %w", err)
			}
			*l = reopened
		}
		return nil
	}
}
