package admin

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/certtest"
)

// --tls-ca helps only if the certificate's issuer is unknown.
func TestAdviceOnARefusedCertificate(t *testing.T) {
	ca := certtest.NewAuthority(t)
	server := &tls.Config{Certificates: ca.Client(t, ca.Issue(t, pkix.Name{})).Certificates}
	for advice, spoil := range map[string]func(*tls.Config){
		"has expired":         func(c *tls.Config) { c.Time = func() time.Time { return time.Now().AddDate(100, 0, 0) } },
		"is for another host": func(c *tls.Config) { c.ServerName = "other.example" },
		"--tls-ca":            func(c *tls.Config) { c.RootCAs = certtest.NewAuthority(t).Client(t, "").RootCAs },
	} {
		config := ca.Client(t, "")
		spoil(config)
		near, far := net.Pipe()
		var serving sync.WaitGroup
		serving.Go(func() { _ = tls.Server(far, server).HandshakeContext(t.Context()) }) // the client's error is the subject
		_, err := Security{TLS: config}.encrypt(t.Context(), near, "localhost:9093")
		serving.Wait()
		if err == nil || !strings.Contains(err.Error(), advice) || strings.Contains(err.Error(), "--tls-ca") != (advice == "--tls-ca") {
			t.Errorf("want %q, got: %v", advice, err)
		}
	}
}
