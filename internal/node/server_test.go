//go:build ci

package node_test

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/internal/node"
)

type server struct{ *broker.Server }

func (s server) Serve(n *node.Node) { s.Server.Serve(n) }

func init() {
	node.ListenKafka = func(ctx context.Context, l net.Listener, metrics prometheus.Registerer) (node.Server, error) {
		s, err := broker.Listen(ctx, broker.Config{Listeners: []broker.ListenerConfig{{Listener: l}}, Registerer: metrics})
		return server{s}, err
	}
}
