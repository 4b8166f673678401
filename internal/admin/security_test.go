package admin

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/fanfold/fanfold/internal/finding"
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

// A node that is taken for dead gets the advice to replace it, which discards its data.
func TestNodeWithAnExpiredCertificateIsNotDown(t *testing.T) {
	ca := certtest.NewAuthority(t)
	ca.Lifetime = -time.Minute
	server := &tls.Config{Certificates: ca.Client(t, ca.Issue(t, pkix.Name{})).Certificates}
	node, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.TLS(server))
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	v := &Cluster{nodes: []*Node{{ID: 3, Address: node.ListenAddrs()[0]}}}
	v.gatherOutages(t.Context(), &Client{options: Options{Timeout: time.Minute, Security: Security{TLS: ca.Client(t, "")}}})
	n := v.node(3)
	if found := n.findings(); n.Outage != finding.CertificateExpired || len(found) != 1 || !strings.Contains(found[0].Fix, "--renew") {
		t.Errorf("the node is %s, with the findings %+v", n.State(), found)
	}
}

// A node that restarts with an expired certificate waits for the metadata, and completes no handshake meanwhile.
func TestAdviceOnANodeThatHangs(t *testing.T) {
	var s Status
	s.judgeNodes(&Cluster{nodes: []*Node{{ID: 1, Up: true}, {ID: 2, Up: true}, {ID: 3, hangs: true}}})
	if len(s.Findings) != 1 || !strings.Contains(s.Findings[0].Fix, "certificate") || strings.Contains(s.Findings[0].Fix, "cluster replace") {
		t.Errorf("the findings are %+v", s.Findings)
	}
}
