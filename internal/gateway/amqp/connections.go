package amqp

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Connection is a client that has logged in. Nodes send it to each other as JSON.
type Connection struct {
	Name        string         `json:"name"` // the addresses of both ends, as in RabbitMQ
	Label       string         `json:"label"`
	Node        int32          `json:"node"`
	Peer        netip.AddrPort `json:"peer"`
	User        string         `json:"user"`
	VirtualHost string         `json:"vhost"`
	Blocked     bool           `json:"blocked"`
	Channels    []Channel      `json:"channels"`
}

// Channel is a channel of a Connection.
type Channel struct {
	Number         uint16 `json:"number"`
	Consumers      int    `json:"consumers"`
	Unacknowledged int    `json:"unacknowledged"`
}

// ListConnections returns the connections of all nodes that are heard from, by name.
func (g *Gateway) ListConnections(ctx context.Context, c queueapi.Caller) ([]Connection, error) {
	if err := g.queues.Allow(c, describeCluster); err != nil {
		return nil, translate(err)
	}
	return g.askConnections(ctx, "", "")
}

// CloseConnection closes a connection on any node with the code 320. Its client gets the reason.
func (g *Gateway) CloseConnection(ctx context.Context, c queueapi.Caller, name, reason string) error {
	if err := g.queues.Allow(c, alterCluster); err != nil {
		return translate(err)
	}
	closed, err := g.askConnections(ctx, name, shortText(reason))
	if len(closed) == 0 {
		return cmp.Or(err, errorf(NotFound, "no connection '%s'", shortText(name)))
	}
	g.queues.Audit(c, queueapi.Change{Key: "amqp/connection/" + name, Remove: true})
	return nil
}

// askConnections calls connectionsHere on all nodes.
func (g *Gateway) askConnections(ctx context.Context, closing, reason string) ([]Connection, error) {
	if err := g.queues.NeedsLevel(queueapi.PoliciesLevel); err != nil {
		return nil, unmet(err)
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	all := g.connectionsHere(closing, reason)
	request := appendBytes(appendBytes([]byte{byte(peercall.Connections)}, closing), reason)
	for _, node := range g.queues.OtherNodes() {
		var more []Connection
		answer, err := g.queues.AskGateway(ctx, node, request)
		if err == nil {
			err = json.Unmarshal(answer, &more)
		}
		if err != nil {
			return all, errorf(InternalError, "node %d does not tell its connections; try again: %v", node, err)
		}
		all = append(all, more...)
	}
	slices.SortFunc(all, func(a, b Connection) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

func (g *Gateway) answerConnections(r *binread.Reader) (answer []byte) {
	closing, reason := string(r.Prefixed()), string(r.Prefixed())
	if r.Err == nil {
		answer, r.Err = json.Marshal(g.connectionsHere(closing, reason))
	}
	return answer
}

// connectionsHere returns this node's connections. If closing is a name, it closes and returns only that one.
func (g *Gateway) connectionsHere(closing, reason string) (all []Connection) {
	g.mu.Lock()
	conns := slices.Collect(maps.Keys(g.mu.conns))
	g.mu.Unlock()
	for _, c := range conns {
		if !c.loggedIn.Load() {
			continue
		}
		switch d := c.describe(); closing {
		case "":
			all = append(all, d)
		case d.Name:
			c.fail(errorf(ConnectionForced, "%s", reason))
			all = append(all, d)
		}
	}
	return all
}

func (c *conn) describe() Connection {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := Connection{
		Name: fmt.Sprint(c.caller.Address, " -> ", c.socket.LocalAddr()), Label: c.name, Node: c.g.node, Peer: c.caller.Address,
		User: c.user, VirtualHost: c.virtualHost, Blocked: c.mu.blocked,
	}
	for _, number := range slices.Sorted(maps.Keys(c.channels)) {
		s := &c.channels[number].shared
		d.Channels = append(d.Channels, Channel{number, len(s.consumers), len(s.unacked.all) - s.unacked.holes})
	}
	return d
}
