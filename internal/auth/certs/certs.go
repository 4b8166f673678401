// Package certs holds the certificate of a TLS listener and the authorities that it trusts. It
// reads PEM files and key stores, and reads them again when they change, so that a certificate can
// be replaced without a restart. It starts no goroutines: the files are checked when a connection
// is accepted, at most once a second.
//
// New files that cannot be used are reported, and the old ones stay in use. So it does no harm
// to replace the certificate first and then its key.
package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/finding"
)

// Source says where certificates and keys come from. Each is a file or the PEM text itself.
type Source struct {
	Certificates, CertificatesPEM string // the server's, and those between it and its authority
	Key, KeyPEM                   string // both empty: the key is with the certificates
	Authorities, AuthoritiesPEM   string // of clients; both empty: none is trusted

	// Passwords of the files, if they are key stores, and of an encrypted key.
	CertificatesPassword, KeyPassword, AuthoritiesPassword string
}

// Server is the TLS side of a listener.
type Server struct {
	source  Source
	base    tls.Config
	log     *slog.Logger
	current atomic.Pointer[tls.Config]
	looked  atomic.Pointer[time.Time] // when somebody last looked at the files

	mu struct {
		sync.Mutex
		seen    string                        // the state of the files that were read last, usable or not
		failure string                        // why they cannot be used
		check   func(*x509.Certificate) error // see Require; it may be nil
	}
}

// lookEvery is how often the files are looked at while clients connect.
const lookEvery = time.Second

// Load reads the source. base has the rest of the configuration.
func Load(source Source, base *tls.Config, log *slog.Logger) (*Server, error) {
	s := &Server{source: source, log: log}
	s.base.ClientAuth, s.base.MinVersion, s.base.MaxVersion = base.ClientAuth, base.MinVersion, base.MaxVersion
	// A session ticket would let a client resume even after its authority was removed. Connections to a
	// broker live long, so tickets would save little.
	s.base.SessionTicketsDisabled = true
	s.base.DynamicRecordSizingDisabled = true // small records at the start are for browsers
	s.mu.seen = source.state()
	config, err := s.read()
	if err != nil {
		return nil, err
	}
	s.current.Store(config)
	s.looked.Store(new(time.Now()))
	return s, nil
}

// Config returns the configuration for a new connection.
func (s *Server) Config() *tls.Config {
	last := s.looked.Load()
	if time.Since(*last) >= lookEvery && s.looked.CompareAndSwap(last, new(time.Now())) {
		s.refresh()
	}
	return s.current.Load()
}

// Require applies a check to the current certificate, and to each one that replaces it.
func (s *Server) Require(check func(*x509.Certificate) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.check = check
	return check(s.current.Load().Certificates[0].Leaf)
}

// Expires returns when the server's certificate expires, or an issuer in its chain if that is earlier.
func (s *Server) Expires() time.Time { return firstToExpire(s.Config().Certificates[0]).NotAfter }

// firstToExpire returns the certificate that ends the validity of a chain from Pair. It ignores unrelated
// certificates at the end of the chain, as clients do.
func firstToExpire(pair tls.Certificate) *x509.Certificate {
	first := pair.Leaf
	issuer := pair.Leaf.RawIssuer
	for _, der := range pair.Certificate[1:] {
		c, err := x509.ParseCertificate(der)
		if err != nil || !bytes.Equal(c.RawSubject, issuer) {
			break
		}
		if c.NotAfter.Before(first.NotAfter) {
			first = c
		}
		issuer = c.RawIssuer
	}
	return first
}

// Register adds a metric that says when the certificate of a listener expires.
func (s *Server) Register(listener string, to prometheus.Registerer) {
	to.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_certificate_expiry_seconds", Help: "When the listener's certificate ends, in seconds since 1970.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, func() float64 { return float64(s.Expires().Unix()) }))
}

// FindingSource reports a listener whose certificate is about to expire, or whose files have become unusable.
func (s *Server) FindingSource(listener string) finding.Source {
	return finding.Source{Name: finding.Certificate, Check: func() []finding.Finding {
		findings := expiryFindings(listener, s.Config().Certificates[0]) // this also notices new files
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.mu.failure == "" {
			return findings
		}
		// The listener keeps its old certificate, so nothing fails until the node restarts.
		return append(findings, finding.Finding{
			Severity: finding.Risk, Name: listener,
			What: fmt.Sprintf("its %s listener cannot use its new certificate files, so the node could not restart: %s", listener, s.mu.failure),
			Fix:  "correct the files, or their owner and mode; the node reads them again without a restart",
		})
	}}
}

// A certificate is a note from noteWithin before its expiry, when the supplied alert fires too, and a risk from riskWithin.
const (
	noteWithin = 14 * 24 * time.Hour
	riskWithin = 24 * time.Hour
)

func expiryFindings(listener string, pair tls.Certificate) []finding.Finding {
	first := firstToExpire(pair)
	left := time.Until(first.NotAfter)
	if left > noteWithin {
		return nil
	}
	severity := finding.Note
	if left <= riskWithin {
		severity = finding.Risk
	}
	verb := "expires"
	if left <= 0 {
		severity = finding.Problem // this takes the node out of service, if the others have valid certificates
		verb = "has expired"
	}
	which := "the certificate"
	if first != pair.Leaf {
		which = fmt.Sprintf("the CA certificate %q in the chain", first.Subject)
	}
	return []finding.Finding{{
		Severity: severity, Name: listener,
		What: fmt.Sprintf("%s of its %s listener %s at %s UTC, and new connections fail from then on", which, listener, verb, first.NotAfter.UTC().Format(time.DateTime)),
		Fix:  "replace the certificate's file; the node reads it again without a restart",
	}}
}

// soon is how long before its expiry the warnings about a certificate begin.
const soon = 30 * 24 * time.Hour

// Watch logs a warning once a day if the certificate expires within 30 days. It returns when ctx
// ends.
func (s *Server) Watch(ctx context.Context) {
	day := time.NewTicker(24 * time.Hour)
	defer day.Stop()
	for {
		if ends := s.Expires(); time.Until(ends) < soon {
			s.log.Warn("the certificate ends soon: replace its file, which needs no restart", "ends", ends.Format(time.DateTime))
		}
		select {
		case <-day.C:
		case <-ctx.Done():
			return
		}
	}
}

// refresh reads the files if they have changed. Files that could not be used are read again even if
// they look unchanged, because the repair may be a new mode or owner.
func (s *Server) refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.source.state()
	if state == s.mu.seen && s.mu.failure == "" {
		return
	}
	config, err := s.read()
	if err == nil && s.mu.check != nil {
		err = s.mu.check(config.Certificates[0].Leaf)
	}
	if err != nil {
		if state != s.mu.seen || err.Error() != s.mu.failure {
			s.log.Error("the new certificate cannot be used; the old one stays in use", "error", err)
		}
		s.mu.seen, s.mu.failure = state, err.Error()
		return
	}
	s.mu.seen, s.mu.failure = state, ""
	s.current.Store(config)
	s.log.Warn("certificates were read again", "expires", firstToExpire(config.Certificates[0]).NotAfter.Format(time.DateOnly))
}

// state returns a fingerprint of the files, which changes when one of them changes. Symbolic links
// are followed: Kubernetes replaces those. Their target counts too, because some stores, such as
// that of Nix, give all files the same time.
func (s *Source) state() string {
	var b strings.Builder
	for _, path := range []string{s.Certificates, s.Key, s.Authorities} {
		if path == "" {
			continue
		}
		info, err := os.Stat(path)
		if err != nil {
			b.WriteString("none;")
			continue
		}
		target, _ := filepath.EvalSymlinks(path) // after an error, time and size still count
		fmt.Fprintf(&b, "%q %d %d;", target, info.ModTime().UnixNano(), info.Size())
	}
	return b.String()
}

func (s *Server) read() (*tls.Config, error) {
	pair, err := Pair(s.source)
	if err != nil {
		return nil, err
	}
	if first := firstToExpire(pair); time.Now().After(first.NotAfter) {
		s.log.Warn("the certificate has expired, and clients will refuse it", "expired", first.NotAfter.Format(time.DateTime), "subject", first.Subject.String())
	}
	config := s.base.Clone()
	config.Certificates = []tls.Certificate{pair}
	if s.source.Authorities != "" || s.source.AuthoritiesPEM != "" {
		if config.ClientCAs, err = Trusted(s.source); err != nil {
			return nil, err
		}
	}
	return config, nil
}
