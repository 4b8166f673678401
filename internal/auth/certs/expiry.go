package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/finding"
)

// expiry has the certificates at whose end a listener's new connections fail.
type expiry struct {
	leaf *x509.Certificate
	// own is the leaf, or the issuer that ends its validity earlier.
	own *x509.Certificate
	// authorities are those that the listener trusts, the first to expire first. A CA that has several certificates, because
	// it was renewed or cross-signed, is listed with the one that lasts longest.
	authorities []*x509.Certificate
}

// newExpiry takes a chain from Pair, and the authorities that the listener trusts. public returns the system's roots.
func newExpiry(pair tls.Certificate, trusted []*x509.Certificate, public func() (*x509.CertPool, error)) expiry {
	var issuers []*x509.Certificate
	for _, der := range pair.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil { // Pair has parsed it before
			issuers = append(issuers, c)
		}
	}
	paths := pathsFrom([]*x509.Certificate{pair.Leaf}, slices.Concat(issuers, trusted))
	// Nodes verify each other with these authorities, so a path that leads elsewhere is of no use if there is one to them.
	endsElsewhere := func(path []*x509.Certificate) bool { return !slices.ContainsFunc(trusted, path[len(path)-1].Equal) }
	if anchored := slices.DeleteFunc(slices.Clone(paths), endsElsewhere); len(anchored) > 0 {
		paths = anchored
	} else {
		paths = slices.DeleteFunc(paths, func(path []*x509.Certificate) bool { return len(issuersOf(path, issuers)) > 0 })
		if endOf(paths) != pair.Leaf { // loading the system's roots is slow, and could not change the result otherwise
			paths = append(paths, publicPaths(pair.Leaf, issuers, public)...)
		}
	}
	e := expiry{leaf: pair.Leaf, own: endOf(paths)}
	for _, c := range trusted {
		if !slices.ContainsFunc(trusted, func(other *x509.Certificate) bool { return isSameCA(c, other) && byExpiry(c, other) < 0 }) {
			e.authorities = append(e.authorities, c)
		}
	}
	slices.SortFunc(e.authorities, byExpiry)
	return e
}

func byExpiry(x, y *x509.Certificate) int { return x.NotAfter.Compare(y.NotAfter) }

func isSameCA(x, y *x509.Certificate) bool {
	return bytes.Equal(x.RawSubject, y.RawSubject) && bytes.Equal(x.RawSubjectPublicKeyInfo, y.RawSubjectPublicKeyInfo)
}

// issuersOf returns the candidates that can extend a path. x509.Certificate.Verify cannot find paths for us, because it
// leaves out those that have expired.
func issuersOf(path, candidates []*x509.Certificate) (issuers []*x509.Certificate) {
	last := path[len(path)-1]
	for _, c := range candidates {
		signed := bytes.Equal(c.RawSubject, last.RawIssuer) && last.CheckSignatureFrom(c) == nil
		if signed && !slices.ContainsFunc(path, func(earlier *x509.Certificate) bool { return isSameCA(c, earlier) }) {
			issuers = append(issuers, c)
		}
	}
	return issuers
}

// pathsFrom returns a path, and all its extensions.
func pathsFrom(path, candidates []*x509.Certificate) [][]*x509.Certificate {
	paths := [][]*x509.Certificate{path}
	for _, issuer := range issuersOf(path, candidates) {
		paths = append(paths, pathsFrom(append(slices.Clip(path), issuer), candidates)...)
	}
	return paths
}

// publicPaths returns the valid paths to the system's roots. Chains of public CAs often end with a cross-signed copy of a
// root, which clients ignore because they trust that root itself.
func publicPaths(leaf *x509.Certificate, issuers []*x509.Certificate, public func() (*x509.CertPool, error)) [][]*x509.Certificate {
	roots, err := public()
	if err != nil {
		return nil
	}
	options := x509.VerifyOptions{Roots: roots, Intermediates: poolOf(issuers), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	paths, _ := leaf.Verify(options) // there are none for a private CA
	return paths
}

// endOf returns the certificate that ends the path which lasts longest.
func endOf(paths [][]*x509.Certificate) *x509.Certificate {
	var ends []*x509.Certificate
	for _, path := range paths {
		ends = append(ends, slices.MinFunc(path, byExpiry))
	}
	return slices.MaxFunc(ends, byExpiry)
}

// authority returns the next trusted CA to expire, or nil if none is trusted. Bundles often keep CAs that were replaced,
// so one that has expired counts only if all have.
func (e *expiry) authority() (next *x509.Certificate) {
	for _, next = range e.authorities {
		if time.Now().Before(next.NotAfter) {
			break
		}
	}
	return next
}

// first returns whichever of own and authority expires first.
func (e *expiry) first() *x509.Certificate {
	if ca := e.authority(); ca != nil && byExpiry(ca, e.own) < 0 {
		return ca
	}
	return e.own
}

// Expires returns when the server's certificate expires, or an issuer that it needs if that is earlier.
func (s *Server) Expires() time.Time { return s.loaded().expiry.own.NotAfter }

// Expired returns an error with the remedy if the time of Expires has passed.
func (s *Server) Expired(listener string) error {
	if f := s.loaded().expiry.ownFinding(listener); f.Severity == finding.Problem {
		return errors.New(f.What + "; " + f.Fix)
	}
	return nil
}

// Register adds a metric that says when the certificate of a listener expires, or a CA that it trusts.
func (s *Server) Register(listener string, to prometheus.Registerer) {
	to.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_certificate_expiry_seconds", Help: "When the listener's certificate, its issuer or a CA that it trusts expires, in seconds since 1970.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, func() float64 { return float64(s.loaded().expiry.first().NotAfter.Unix()) }))
}

// A certificate is a note from noteWithin before its expiry, when the supplied alert fires too, and a risk from riskWithin.
const (
	noteWithin = 14 * 24 * time.Hour
	riskWithin = 24 * time.Hour
)

// dateOf returns the severity of a certificate's expiry, which is empty if that is far away, and a text with its date.
func dateOf(c *x509.Certificate, expired finding.Severity) (finding.Severity, string) {
	date := c.NotAfter.UTC().Format(time.DateTime) + " UTC"
	switch left := time.Until(c.NotAfter); {
	case left <= 0:
		return expired, "has expired at " + date
	case left <= riskWithin:
		return finding.Risk, "expires at " + date
	case left <= noteWithin:
		return finding.Note, "expires at " + date
	}
	return "", ""
}

func (e *expiry) ownFinding(listener string) finding.Finding {
	// A problem takes the node out of service, if the others have valid certificates.
	severity, when := dateOf(e.own, finding.Problem)
	which := "the certificate"
	fix := "replace the certificate's file; the node reads it again without a restart"
	if !e.own.Equal(e.leaf) {
		which = fmt.Sprintf("the CA certificate %q in the chain", e.own.Subject)
		fix = "renew or replace that CA (fanfold cluster init-tls --help has the steps for its own); the node reads the new files without a restart"
	}
	what := fmt.Sprintf("%s of its %s listener %s, and new connections fail from then on", which, listener, when)
	return finding.Finding{Severity: severity, Name: listener, What: what, Fix: fix}
}

func (e *expiry) findings(listener string) []finding.Finding {
	found := []finding.Finding{e.ownFinding(listener)}
	if ca := e.authority(); ca != nil && !ca.Equal(e.own) {
		severity, when := dateOf(ca, finding.Warning) // the node can still serve clients with passwords
		found = append(found, finding.Finding{
			Severity: severity, Name: listener,
			What: fmt.Sprintf("the CA certificate %q that its %s listener trusts %s, and certificates from that CA are refused from then on", ca.Subject, listener, when),
			Fix:  "put the renewed CA into the file of trusted CAs, or remove the CA if it is no longer used; the node reads the file again without a restart",
		})
	}
	return slices.DeleteFunc(found, func(f finding.Finding) bool { return f.Severity == "" })
}

// soon is how long before its expiry the warnings about a certificate begin.
const soon = 30 * 24 * time.Hour

// Watch logs a warning once a day if the certificate, or a CA, expires within 30 days. It returns when ctx ends.
func (s *Server) Watch(ctx context.Context) {
	day := time.NewTicker(24 * time.Hour)
	defer day.Stop()
	for {
		if c := s.loaded().expiry.first(); time.Until(c.NotAfter) < soon {
			s.log.Warn("the certificate ends soon: replace its file, which needs no restart", "ends", c.NotAfter.Format(time.DateTime), "subject", c.Subject.String())
		}
		select {
		case <-day.C:
		case <-ctx.Done():
			return
		}
	}
}
