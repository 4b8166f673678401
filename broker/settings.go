package broker

import (
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// ConfigOf returns the configuration of a Server for a node's settings.
func ConfigOf(s configs.Settings) Config {
	c := Config{
		MaxConnections:      int(s.MaxConnections),
		MaxConnectionsPerIP: int(s.MaxConnectionsPerIP),
		IdleTimeout:         time.Duration(s.ConnectionsMaxIdleMillis) * time.Millisecond,
		MaxRequestBytes:     int(s.SocketRequestMaxBytes),
		SendBufferBytes:     int(s.SocketSendBufferBytes),
		TLSSendBufferBytes:  int(s.TLSSendBufferBytes),
		MaxQueuedBytes:      s.QueuedMaxRequestBytes,
		MaxFetchSessions:    int(s.FetchSessionCacheSlots),
		MaxTelemetryBytes:   int(s.TelemetryMaxBytes),
	}
	if s.Access.Authorizer {
		c.Authorizer = &acl.Policy{SuperUsers: map[principal.Principal]bool{}, AllowUncovered: s.Access.AllowUncovered}
		for _, p := range s.Access.SuperUsers {
			c.Authorizer.SuperUsers[p] = true
		}
	}
	for _, l := range s.ClientListeners {
		c.Listeners = append(c.Listeners, ListenerConfig{Name: l.Name, Address: l.Address, Security: l})
	}
	return c
}
