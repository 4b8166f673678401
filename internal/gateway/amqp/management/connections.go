package management

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

func showConnection(c amqp.Connection) object {
	state := "running"
	if c.Blocked {
		state = "blocked"
	}
	sent, _ := frame.ParseTable(c.Properties) // its node has encoded it
	properties := shownTable(sent)
	properties["connection_name"] = c.Label
	shown := object{
		"name": c.Name, "user": c.User, "vhost": c.VirtualHost, "node": nodeName(c.Node), "state": state, "channels": len(c.Channels),
		"peer_host": c.Peer.Addr(), "peer_port": c.Peer.Port(), "protocol": "AMQP 0-9-1", "type": "network",
		"user_provided_name": c.Label, "client_properties": properties,
	}
	t := c.Terms
	shown["host"], shown["port"] = t.Local.Addr(), t.Local.Port()
	shown["ssl"] = t.TLS
	shown["auth_mechanism"] = t.Mechanism
	shown["timeout"] = t.Heartbeat
	shown["frame_max"] = t.FrameMax
	shown["channel_max"] = t.ChannelMax
	shown["connected_at"] = t.SinceMillis
	return shown
}

func showChannel(c *amqp.Connection, ch amqp.Channel) object {
	shown := object{
		"name": fmt.Sprintf("%s (%d)", c.Name, ch.Number), "number": ch.Number, "user": c.User, "vhost": c.VirtualHost, "node": nodeName(c.Node),
		"consumer_count": ch.Consumers, "messages_unacknowledged": ch.Unacknowledged, "state": "running",
		"connection_details": object{"name": c.Name, "peer_host": c.Peer.Addr(), "peer_port": c.Peer.Port()},
	}
	shown["prefetch_count"] = ch.Prefetch
	shown["global_prefetch_count"] = ch.PrefetchAll
	shown["confirm"] = ch.Confirms
	shown["transactional"] = ch.Transactional
	return shown
}

// listedConnections returns those of the path's virtual host, or all.
func (r *request) listedConnections() ([]amqp.Connection, error) {
	all, err := r.amqp.ListConnections(r.http.Context(), r.caller)
	if err != nil || len(r.names) == 0 {
		return all, err
	}
	if !r.amqp.HasVirtualHost(r.names[0]) { // the list names virtual hosts to this caller anyway
		return nil, refuse(http.StatusNotFound, "there is no virtual host %.255q", r.names[0])
	}
	return slices.DeleteFunc(all, func(c amqp.Connection) bool { return c.VirtualHost != r.names[0] }), nil
}

func (r *request) connections() error {
	all, err := r.listedConnections()
	if err != nil {
		return err
	}
	return answerList(r, all, func(c amqp.Connection) string { return c.Name }, each(showConnection))
}

func (r *request) connection() error {
	c, err := r.amqp.FindConnection(r.http.Context(), r.caller, r.names[0])
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, showConnection(c))
}

func (r *request) channels() error {
	all, err := r.listedConnections()
	if err != nil {
		return err
	}
	return r.answerChannels(all...)
}

func (r *request) channelsOfConnection() error {
	c, err := r.amqp.FindConnection(r.http.Context(), r.caller, r.names[0])
	if err != nil {
		return err
	}
	return r.answerChannels(c)
}

func (r *request) answerChannels(of ...amqp.Connection) error {
	var shown []object
	for i := range of {
		for _, ch := range of[i].Channels {
			shown = append(shown, showChannel(&of[i], ch))
		}
	}
	return r.answerObjects(shown)
}

func (r *request) channel() error {
	name, number, _ := strings.Cut(r.names[0], " (")
	c, err := r.amqp.FindConnection(r.http.Context(), r.caller, name)
	if err != nil {
		return err
	}
	for _, ch := range c.Channels {
		if strconv.Itoa(int(ch.Number))+")" == number {
			return r.answer(http.StatusOK, showChannel(&c, ch))
		}
	}
	return refuse(http.StatusNotFound, "the connection has no such channel")
}

func (r *request) connectionsOfUser() error {
	all, err := r.amqp.ListConnections(r.http.Context(), r.caller)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(c amqp.Connection) bool { return c.User != r.names[0] })
	return answerList(r, all, func(c amqp.Connection) string { return c.Name }, each(showConnection))
}

func (r *request) closeConnection() error {
	return r.done(r.amqp.CloseConnection(r.http.Context(), r.caller, r.names[0], r.closeReason()))
}

func (r *request) closeConnectionsOfUser() error {
	return r.done(r.amqp.CloseConnectionsOf(r.http.Context(), r.caller, r.names[0], r.closeReason()))
}

func (r *request) closeReason() string {
	return cmp.Or(r.http.Header.Get("X-Reason"), "closed by an operator")
}
