//go:build ci

package broker

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/certtest"
)

// plainAlert sends unknown_ca without encryption in place of all encrypted records, as OpenSSL does.
type plainAlert struct{ net.Conn }

func (c plainAlert) Write(p []byte) (int, error) {
	const handshakeRecord = 22
	if p[0] != handshakeRecord {
		p = []byte{21, 3, 3, 0, 2, 2, byte(alertUnknownAuthority)}
	}
	return c.Conn.Write(p)
}

func TestClientThatDistrustsIsRecognized(t *testing.T) {
	ca := certtest.NewAuthority(t)
	server := ca.Client(t, ca.Issue(t, pkix.Name{}))
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer func() { _ = ln.Close() }()
	for name, wrap := range map[string]func(net.Conn) net.Conn{
		"Go": func(c net.Conn) net.Conn { return c }, "OpenSSL": func(c net.Conn) net.Conn { return plainAlert{c} },
	} {
		near, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", ln.Addr().String())
		must(t, err)
		far, err := ln.Accept()
		must(t, err)
		failed := make(chan error)
		go func() { failed <- tls.Server(far, server).HandshakeContext(t.Context()) }()
		_ = tls.Client(wrap(near), &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}).HandshakeContext(t.Context())
		if err := <-failed; !distrusts(err) {
			t.Errorf("%s: %v", name, err)
		}
		_, _ = near.Close(), far.Close()
	}
}
