package broker

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/protocol"
)

// A login ends when its user or its access key is deleted. A new password ends none, so that passwords
// can be changed while clients run.

func (s *Server) hasUser(name string) bool { return len(s.node.Image().Credentials(name)) > 0 }

// deletedSince reports whether a user who gave its password at this index of the metadata is gone. A new user
// of the same name is another one. The index is 0 for other logins.
func (s *Server) deletedSince(user string, index uint64) bool {
	return index > 0 && !s.node.Image().HasUserSince(user, index)
}

func (g *gate) Revoked(c queue.Caller) error {
	if g.srv.deletedSince(c.Principal.Name, c.PasswordIndex) {
		return protocol.Errorf(kerr.ClusterAuthorizationFailed, "user %q was deleted", host.Clip(c.Principal.Name))
	}
	if c.AccessKey == "" {
		return nil
	}
	if _, found := g.srv.node.Image().Definition(accesskey.Prefix + c.AccessKey); !found {
		return protocol.Errorf(kerr.ClusterAuthorizationFailed, "the access key was deleted")
	}
	return nil
}

// closeRevoked closes the connections of deleted users.
func (s *Server) closeRevoked() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.mu.conns {
		c.closeIfRevoked()
	}
}

func (c *conn) closeIfRevoked() {
	if index := c.passwordIndex.Load(); index > 0 && !c.draining.Load() && c.srv.deletedSince(c.principal.Name, index) {
		c.srv.loginLog.Warn("a connection is closed, because its user was deleted", "peer", c.peer(), "principal", c.principal.String())
		c.stopReading()
	}
}
