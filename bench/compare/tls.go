//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/auth/peertls"
	"github.com/fanfold/fanfold/internal/wire"
)

// cipher is the one that Go's servers choose. Kafka's would take another one by itself.
const cipher = tls.TLS_AES_128_GCM_SHA256

// keystoreFile has a node's certificate and key, in the node's directory.
const keystoreFile = "server.pem"

// encrypt gives the only node a second port, where clients use TLS, and a certificate. The
// loads go through that port. Topics are made and read back through the first one, as in all
// workloads.
func (s *server) encrypt() error {
	at := s.nodes[0].place
	authority, _, err := peertls.OpenAuthority(at.dir)
	if err != nil {
		return err
	}
	if err := authority.Server(keystoreFile, []string{"127.0.0.1"}, 24*time.Hour); err != nil {
		return err
	}
	trusted, err := certs.Pool(filepath.Join(at.dir, peertls.AuthoritiesFile), "")
	if err != nil {
		return err
	}
	s.tls = &tls.Config{
		RootCAs: trusted, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS13, DynamicRecordSizingDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if state.CipherSuite != cipher {
				return fmt.Errorf("%s chose the cipher %s", s.name(), tls.CipherSuiteName(state.CipherSuite))
			}
			return nil
		},
	}
	at.tlsPort, err = freePort()
	return err
}

// clients returns where the clients of a load connect, and how.
func (s *server) clients() (brokers []string, opts []kgo.Opt) {
	if s.tls == nil {
		return s.seeds(), nil
	}
	return []string{local(s.nodes[0].tlsPort)}, []kgo.Opt{kgo.Dialer(s.dialTLS)}
}

// dialTLS connects in a way that takes less CPU than the client library's own.
func (s *server) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	nc, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	encrypted := wire.EncryptedClient(nc, s.tls)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, nc.Close())
	}
	return encrypted, nil
}

// consumeTLS reads everything that was filled in, over one connection.
func consumeTLS(t *turn) (measured, error) {
	conn, err := t.server.dialTLS(t.ctx, "tcp", local(t.server.nodes[0].tlsPort))
	if err != nil {
		return measured{}, err
	}
	return t.consumed(func(w bench.Watch) (bench.Result, error) {
		return bench.ConsumeOver(t.ctx, conn, bench.Reading{Brokers: t.server.seeds(), Topic: t.kept.topic, Watch: w})
	})
}

// listeners are the addresses for clients, as the setting of that name has them behind
// "PLAINTEXT://".
func (p *place) listeners() string {
	if p.tlsPort == 0 {
		return p.address()
	}
	return p.address() + ",SSL://" + local(p.tlsPort)
}

// keystore is the setting for the certificate, which Fanfold and Kafka call the same.
func (p *place) keystore() string {
	return "ssl.keystore.location=" + filepath.Join(p.dir, keystoreFile)
}

// kafkaTLS has Kafka's other settings. With a listener that has TLS, Kafka no longer assumes
// that the controller's has none.
func (p *place) kafkaTLS() string {
	return strings.Join([]string{
		p.keystore(), "ssl.keystore.type=PEM", "ssl.cipher.suites=" + tls.CipherSuiteName(cipher),
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT", "",
	}, "\n")
}
