package management

import (
	"cmp"
	"fmt"
)

func (r *request) connections() error {
	all, err := r.amqp.ListConnections(r.http.Context(), r.caller)
	if err != nil {
		return err
	}
	var shown []object
	for _, c := range all {
		state := "running"
		if c.Blocked {
			state = "blocked"
		}
		shown = append(shown, object{
			"name": c.Name, "user": c.User, "vhost": c.VirtualHost, "node": nodeName(c.Node), "state": state, "channels": len(c.Channels),
			"peer_host": c.Peer.Addr(), "peer_port": c.Peer.Port(), "protocol": "AMQP 0-9-1",
			"user_provided_name": c.Label, "client_properties": object{"connection_name": c.Label},
		})
	}
	return r.answerObjects(shown)
}

func (r *request) channels() error {
	all, err := r.amqp.ListConnections(r.http.Context(), r.caller)
	if err != nil {
		return err
	}
	var shown []object
	for _, c := range all {
		for _, ch := range c.Channels {
			shown = append(shown, object{
				"name": fmt.Sprintf("%s (%d)", c.Name, ch.Number), "number": ch.Number, "user": c.User, "vhost": c.VirtualHost, "node": nodeName(c.Node),
				"consumer_count": ch.Consumers, "messages_unacknowledged": ch.Unacknowledged, "connection_details": object{"name": c.Name},
			})
		}
	}
	return r.answerObjects(shown)
}

func (r *request) closeConnection() error {
	reason := cmp.Or(r.http.Header.Get("X-Reason"), "closed by an operator")
	return r.done(r.amqp.CloseConnection(r.http.Context(), r.caller, r.names[0], reason))
}
