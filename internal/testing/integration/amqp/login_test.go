//go:build ci

package amqp_test

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/certtest"
)

// logFilter passes on the log lines that contain a text.
type logFilter struct {
	text  string
	lines chan<- string
}

func (f logFilter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), f.text) {
		f.lines <- string(line)
	}
	return len(line), nil
}

func TestLogSaysWhyAClientCannotConnect(t *testing.T) {
	t.Parallel()
	secured := map[string]string{"amqp.ssl.keystore.location": certtest.NewAuthority(t).Issue(t, pkix.Name{CommonName: "localhost"})}
	send := func(first string) func(net.Conn) error {
		return func(nc net.Conn) error { return errOf(io.WriteString(nc, first)) }
	}
	shakeHands := func(nc net.Conn) error {
		_ = tls.Client(nc, &tls.Config{ServerName: "localhost"}).Handshake() // it must fail
		return nil
	}
	for cause, c := range map[string]struct {
		settings map[string]string
		client   func(net.Conn) error
	}{
		"use amqps://":     {secured, send("AMQP\x00\x00\x09\x01")},
		"trusts the other": {secured, shakeHands},
		"use amqp://":      {nil, shakeHands},
		"another version":  {nil, send("AMQP\x03\x01\x00\x00")},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			lines := make(chan string, 1)
			s := openNodeWithLog(t, c.settings, slog.NewTextHandler(logFilter{"cannot connect to the AMQP port", lines}, nil)) // a node logs one such line a second
			nc, err := net.Dial("tcp", s.AMQP.Addr().String())
			must(t, err)
			t.Cleanup(func() { _ = nc.Close() })
			must(t, c.client(nc))
			if line := next(t, lines); !strings.Contains(line, cause) {
				t.Errorf("the log says %s", line)
			}
		})
	}
}
