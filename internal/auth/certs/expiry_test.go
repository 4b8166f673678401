package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/testing/certtest"
)

func TestExpiryOfAuthorities(t *testing.T) {
	const (
		day  = 24 * time.Hour
		past = -time.Minute
	)
	ca := certtest.NewAuthority(t)
	older := certtest.NewAuthority(t)
	clients := certtest.NewAuthority(t)
	leaf, err := os.ReadFile(ca.Issue(t, pkix.Name{CommonName: "for 20 days"}))
	if err != nil {
		t.Fatal(err)
	}
	root := func(a *certtest.Authority, lifetime time.Duration) string { return a.SignedBy(t, a, lifetime) }
	crossSigned := ca.SignedBy(t, older, past)
	for name, c := range map[string]struct {
		chain, trusted, public string
		left                   time.Duration
		severity               finding.Severity
	}{
		"own CA expires soon":          {"", root(ca, 2*day), "", 2 * day, finding.Note},
		"own CA has expired":           {"", root(ca, past), "", past, finding.Problem},
		"only another CA is valid":     {"", root(ca, past) + root(older, 90*day), "", past, finding.Problem},
		"own CA was renewed":           {"", root(ca, past) + root(ca, 2*day) + root(ca, 90*day), "", 20 * day, ""},
		"only the chain is renewed":    {root(ca, 90*day), root(ca, past), "", past, finding.Problem},
		"a replaced CA is left over":   {"", root(older, past) + root(ca, 90*day), "", 20 * day, ""},
		"client CA expires soon":       {"", root(clients, time.Hour) + root(ca, 90*day), "", time.Hour, finding.Risk},
		"client CA has expired":        {"", root(clients, past), "", past, finding.Warning},
		"cross-signed, root in chain":  {crossSigned + root(ca, 90*day), "", "", 20 * day, ""},
		"cross-signed, root trusted":   {crossSigned, root(older, past) + root(ca, 90*day), "", 20 * day, ""},
		"cross-signed in the bundle":   {"", crossSigned + root(ca, 90*day), "", 20 * day, ""},
		"cross-signed, root is public": {crossSigned + root(older, past), "", root(ca, 90*day), 20 * day, ""},
		"no other path":                {crossSigned, "", "", past, finding.Problem},
	} {
		t.Run(name, func(t *testing.T) {
			pair, err := Pair(Source{CertificatesPEM: string(leaf) + c.chain})
			if err != nil {
				t.Fatal(err)
			}
			trusted, _ := Read("", c.trusted) // an empty text has none
			e := newExpiry(pair, trusted, func() (*x509.CertPool, error) { return Pool("", c.public) })
			if left := time.Until(e.first().NotAfter).Round(time.Minute); left != c.left {
				t.Errorf("%v are left, want %v", left, c.left)
			}
			found := e.findings("SSL")
			slices.SortFunc(found, finding.BySeverity)
			if append(found, finding.Finding{})[0].Severity != c.severity {
				t.Errorf("the findings are %+v, want the severity %q", found, c.severity)
			}
		})
	}
}
