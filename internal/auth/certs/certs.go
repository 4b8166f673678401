// Package certs holds the certificate of a TLS listener and the authorities that it trusts. It
// reads PEM files and key stores, and reads them again when they change, so that a certificate can
// be replaced without a restart. It starts no goroutines: the files are checked when a connection
// is accepted, at most once a second.
//
// New files that cannot be used are reported, and the old ones stay in use. So it does no harm
// to replace the certificate first and then its key.
package certs

import (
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
	current atomic.Pointer[loaded]
	looked  atomic.Pointer[time.Time] // when somebody last looked at the files

	mu struct {
		sync.Mutex
		seen    string                        // the state of the files that were read last, usable or not
		failure string                        // why they cannot be used
		check   func(*x509.Certificate) error // see Require; it may be nil
	}
}

// loaded is the result of reading the files.
type loaded struct {
	config *tls.Config
	expiry expiry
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
	files, err := s.read()
	if err != nil {
		return nil, err
	}
	s.current.Store(files)
	s.looked.Store(new(time.Now()))
	return s, nil
}

// Config returns the configuration for a new connection.
func (s *Server) Config() *tls.Config { return s.loaded().config }

// loaded returns what the files contain. It notices new files.
func (s *Server) loaded() *loaded {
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
	return check(s.current.Load().expiry.leaf)
}

// FindingSource reports a listener whose certificate or CA is about to expire, or whose files have become unusable.
func (s *Server) FindingSource(listener string) finding.Source {
	return finding.Source{Name: finding.Certificate, Check: func() []finding.Finding {
		findings := s.loaded().expiry.findings(listener)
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

// refresh reads the files if they have changed. Files that could not be used are read again even if
// they look unchanged, because the repair may be a new mode or owner.
func (s *Server) refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.source.state()
	if state == s.mu.seen && s.mu.failure == "" {
		return
	}
	files, err := s.read()
	if err == nil && s.mu.check != nil {
		err = s.mu.check(files.expiry.leaf)
	}
	if err != nil {
		if state != s.mu.seen || err.Error() != s.mu.failure {
			s.log.Error("the new certificate cannot be used; the old one stays in use", "error", err)
		}
		s.mu.seen, s.mu.failure = state, err.Error()
		return
	}
	s.mu.seen, s.mu.failure = state, ""
	s.current.Store(files)
	s.log.Warn("certificates were read again", "expires", files.expiry.own.NotAfter.Format(time.DateOnly))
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

func (s *Server) read() (*loaded, error) {
	pair, err := Pair(s.source)
	if err != nil {
		return nil, err
	}
	config := s.base.Clone()
	config.Certificates = []tls.Certificate{pair}
	var trusted []*x509.Certificate
	if s.source.Authorities != "" || s.source.AuthoritiesPEM != "" {
		if trusted, err = read(s.source.Authorities, s.source.AuthoritiesPEM, s.source.AuthoritiesPassword); err != nil {
			return nil, err
		}
		config.ClientCAs = poolOf(trusted)
	}
	files := &loaded{config, newExpiry(pair, trusted, x509.SystemCertPool)}
	if own := files.expiry.own; time.Now().After(own.NotAfter) {
		s.log.Error("the certificate has expired, so new connections fail: replace its file, which needs no restart",
			"expired", own.NotAfter.Format(time.DateTime), "subject", own.Subject.String())
	}
	return files, nil
}
