package amqp

import (
	"context"
	"encoding/json"
	"net/netip"
	runtimemetrics "runtime/metrics"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// NodeState is what a node says of itself. Nodes send it to each other as JSON.
type NodeState struct {
	Node         int32          `json:"node"`
	Listener     netip.AddrPort `json:"listener"` // not valid: it serves no AMQP
	TLS          bool           `json:"tls"`
	Connections  int            `json:"connections"`
	Channels     int            `json:"channels"`
	MemoryBytes  uint64         `json:"memory_bytes"` // that the process has from the system, without the page cache
	UptimeMillis int64          `json:"uptime_ms"`
}

// NodeStates returns the states of the nodes that answer, this one's first. It asks the others only for a caller who
// may describe the cluster.
func (g *Gateway) NodeStates(ctx context.Context, c queueapi.Caller) []NodeState {
	own := []NodeState{g.stateHere()}
	if !g.queues.May(c, describeCluster) {
		return own
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	request := connectionsQuestion{state: true}.append([]byte{byte(peercall.Connections)})
	others := g.queues.OtherNodes()
	states := make([]NodeState, len(others))
	var wg sync.WaitGroup
	for i, node := range others {
		wg.Go(func() {
			if answer, err := g.queues.AskGateway(ctx, node, request); err != nil || json.Unmarshal(answer, &states[i]) != nil {
				states[i].Node = -1
			}
		})
	}
	wg.Wait()
	return append(own, slices.DeleteFunc(states, func(s NodeState) bool { return s.Node < 0 })...)
}

func (g *Gateway) stateHere() NodeState {
	memory := []runtimemetrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	runtimemetrics.Read(memory)
	s := NodeState{
		Node: g.node, Channels: int(g.metrics.channels.Load()), UptimeMillis: time.Since(g.born).Milliseconds(),
		MemoryBytes: memory[0].Value.Uint64() - memory[1].Value.Uint64(),
	}
	if g.Serving() {
		s.Listener, _ = netip.ParseAddrPort(g.port.Listener.Addr().String()) // a listener of TCP has one
		s.TLS = g.port.TLS != nil
	}
	g.eachConn(func(c *conn) {
		if c.loggedIn.Load() {
			s.Connections++
		}
	})
	return s
}

// NodeOf returns the node that has an exclusive queue, or that leads the first partition of another one. It is
// negative if there is no leader.
func (g *Gateway) NodeOf(q *Queue) int32 {
	if q.Exclusive {
		return q.Node
	}
	return g.queues.Leader(q.Entry, 0)
}
