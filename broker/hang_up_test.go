//go:build ci

package broker

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/testing/certtest"
)

// librdkafka connects to all its bootstrap servers, and closes the other connections as soon as one has responded.

// leavingConn sends a ClientHello, and closes the connection when the server responds.
type leavingConn struct {
	*net.TCPConn
}

func (c leavingConn) Read(p []byte) (int, error) {
	if _, err := c.TCPConn.Read(p); err != nil {
		return 0, err
	}
	_ = c.Close() // the test fails if the server keeps the connection
	return 0, net.ErrClosed
}

// wantNoWarning waits until the server has ended its connections, and checks its log.
func wantNoWarning(t *testing.T, s *Server, log *syncBuffer) {
	t.Helper()
	eventually(t, "the connection has ended", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.mu.conns) == 0
	})
	if text := log.String(); strings.Contains(text, "level=WARN") || strings.Contains(text, "level=ERROR") {
		t.Errorf("the log has:\n%s", text)
	}
}

func TestHangUpInTheHandshakeIsNoWarning(t *testing.T) {
	for name, linger := range map[string]int{"close": -1, "reset": 0} {
		t.Run(name, func(t *testing.T) {
			ca := certtest.NewAuthority(t)
			s, log := secureServer(t, newTestNode(t), configs.Listener{Protocol: configs.SSL, Keystore: ca.Issue(t, pkix.Name{})})
			nc := dial(t, s).nc.(*net.TCPConn)
			must(t, nc.SetLinger(linger))
			if tls.Client(leavingConn{nc}, ca.Client(t, "")).HandshakeContext(t.Context()) == nil {
				t.Fatal("the handshake has succeeded")
			}
			wantNoWarning(t, s, log)
		})
	}
}

func TestHangUpWhileATopicIsCreatedIsNoWarning(t *testing.T) {
	node := newTestNode(t)
	node.mu.notReady = make(chan struct{})
	s, log := secureServer(t, node, configs.Listener{Protocol: configs.Plaintext})
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 12
	req.AllowAutoTopicCreation = true
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new("new")}}
	c := dial(t, s)
	c.send(req)
	eventually(t, "the topic exists, but is not ready", func() bool { return node.Image().Topic("new") != nil })
	must(t, c.nc.Close())
	wantNoWarning(t, s, log)
}
