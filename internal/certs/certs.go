// Package certs has what a TLS listener shows and trusts. It reads PEM files, and reads them
// again when they change, so that a certificate can be replaced without a restart. It starts no
// goroutines: whoever accepts a connection looks at the files, once a second at most.
//
// New files that cannot be used are reported, and the old ones stay in use. So it does no harm
// to replace the certificate first and then its key.
package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/secretfile"
)

// Source says where certificates and keys come from. Each is a file or the PEM text itself.
type Source struct {
	Certificates, CertificatesPEM string // the server's certificate first
	Key, KeyPEM                   string // both empty: the key is with the certificates
	Authorities, AuthoritiesPEM   string // of clients; both empty: none is trusted
}

// Server is the TLS side of a listener.
type Server struct {
	source  Source
	base    tls.Config
	log     *slog.Logger
	current atomic.Pointer[tls.Config]
	looked  atomic.Int64 // when somebody last looked at the files, in nanoseconds

	mu struct {
		sync.Mutex
		seen string // the state of the files that were read last, usable or not
	}
}

// lookEvery is how often the files are looked at while clients connect.
const lookEvery = time.Second

// Load reads the source. base has the rest of the configuration.
func Load(source Source, base *tls.Config, log *slog.Logger) (*Server, error) {
	s := &Server{source: source, log: log}
	s.base.ClientAuth, s.base.MinVersion, s.base.MaxVersion = base.ClientAuth, base.MinVersion, base.MaxVersion
	// A ticket would let a client in whose authority is not trusted any more. Connections to a
	// broker live long, so tickets would save little.
	s.base.SessionTicketsDisabled = true
	s.base.DynamicRecordSizingDisabled = true // small records at the start are for browsers
	s.mu.seen = source.state()
	config, err := s.read()
	if err != nil {
		return nil, err
	}
	s.current.Store(config)
	s.looked.Store(time.Now().UnixNano())
	return s, nil
}

// Config returns the configuration for a new connection.
func (s *Server) Config() *tls.Config {
	now, last := time.Now().UnixNano(), s.looked.Load()
	if now-last >= int64(lookEvery) && s.looked.CompareAndSwap(last, now) {
		s.refresh()
	}
	return s.current.Load()
}

// Expires returns when the server's certificate ends.
func (s *Server) Expires() time.Time { return s.Config().Certificates[0].Leaf.NotAfter }

// Register adds a metric that says when the certificate of a listener ends.
func (s *Server) Register(listener string, to prometheus.Registerer) {
	to.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_certificate_expiry_seconds", Help: "When the listener's certificate ends, in seconds since 1970.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, func() float64 { return float64(s.Expires().Unix()) }))
}

// soon is how long before its end a certificate is reported.
const soon = 30 * 24 * time.Hour

// Watch reports a certificate that ends within 30 days, once a day until ctx ends.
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

// refresh reads the files if they have changed.
func (s *Server) refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.source.state()
	if state == s.mu.seen {
		return
	}
	s.mu.seen = state
	config, err := s.read()
	if err != nil {
		s.log.Error("the new certificate cannot be used; the old one stays in use", "error", err)
		return
	}
	s.current.Store(config)
	s.log.Warn("certificates were read again", "expires", config.Certificates[0].Leaf.NotAfter.Format(time.DateOnly))
}

// state changes when a file does. Symbolic links are followed: Kubernetes replaces those.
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
		fmt.Fprintf(&b, "%d %d;", info.ModTime().UnixNano(), info.Size())
	}
	return b.String()
}

func (s *Server) read() (*tls.Config, error) {
	pair, err := Pair(s.source)
	if err != nil {
		return nil, err
	}
	if time.Now().After(pair.Leaf.NotAfter) {
		s.log.Warn("the certificate has expired, and clients will refuse it", "expired", pair.Leaf.NotAfter.Format(time.DateTime))
	}
	config := s.base.Clone()
	config.Certificates = []tls.Certificate{pair}
	if s.source.Authorities != "" || s.source.AuthoritiesPEM != "" {
		if config.ClientCAs, err = Pool(s.source.Authorities, s.source.AuthoritiesPEM); err != nil {
			return nil, err
		}
	}
	return config, nil
}

// text returns a file's content, or the text itself.
func text(path, inline string) ([]byte, error) {
	if path == "" {
		// A properties file has the text in one line, with or without \n.
		return []byte(strings.ReplaceAll(inline, `\n`, "\n")), nil
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read a PEM file: %w", err)
	}
	return b, nil
}

// Pair reads the source's certificate and its key.
func Pair(source Source) (tls.Certificate, error) {
	certificates, err := text(source.Certificates, source.CertificatesPEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	if source.Key == "" && source.KeyPEM == "" {
		return keyPair(certificates, certificates, source.Certificates)
	}
	key, err := text(source.Key, source.KeyPEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	return keyPair(certificates, key, source.Key)
}

// keyPair joins a certificate with its key, which is in the file where (empty: in a setting).
func keyPair(certificates, key []byte, where string) (tls.Certificate, error) {
	if err := checkSecret(where); err != nil {
		return tls.Certificate{}, err
	}
	place := where
	if place == "" {
		place = "the setting"
	}
	if bytes.Contains(key, []byte("ENCRYPTED")) {
		return tls.Certificate{}, fmt.Errorf("the key in %s is encrypted, and the broker cannot ask for its password; decrypt it with: openssl pkey -in KEY -out PLAIN", place)
	}
	pair, err := tls.X509KeyPair(certificates, key)
	if err != nil {
		hint := ""
		if bytes.Count(certificates, []byte("BEGIN CERTIFICATE")) > 1 {
			hint = "; of several certificates, that of the key has to come first"
		}
		return tls.Certificate{}, fmt.Errorf("use the certificate and key of %s: %w%s", place, err, hint)
	}
	return pair, nil
}

// checkSecret refuses a file that every user of the machine can read.
func checkSecret(path string) error {
	if path == "" {
		return nil
	}
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("look at the key's file: %w", err)
	}
	if secretfile.Shared(info) {
		return fmt.Errorf("%s has a secret key, and every user of this machine can read it; run: chmod o= %[1]s", path)
	}
	return nil
}

// Pool reads the certificates of authorities, from a file or a text.
func Pool(path, inline string) (*x509.CertPool, error) {
	list, err := Read(path, inline)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	for _, c := range list {
		pool.AddCert(c)
	}
	return pool, nil
}

// Read returns the certificates in a file or a text. There is at least one.
func Read(path, inline string) (list []*x509.Certificate, err error) {
	b, err := text(path, inline)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(b); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("read certificate %d of %s: %w", len(list)+1, path, err)
		}
		list = append(list, c)
	}
	if len(list) == 0 {
		return nil, fmt.Errorf("%s has no certificate in PEM form", path)
	}
	return list, nil
}
