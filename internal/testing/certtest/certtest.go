// Package certtest makes authorities and certificates for tests. It starts no goroutines.
package certtest

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Authority signs certificates.
type Authority struct {
	File     string        // its own certificate, in PEM form
	Lifetime time.Duration // of certificates that are issued from now on; 0: 20 days
	cert     *x509.Certificate
	key      *ecdsa.PrivateKey
	dir      string
	made     int64
}

// NewAuthority makes an authority whose files are gone after the test.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	a := &Authority{dir: t.TempDir(), key: newKey(t)}
	a.cert = &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test authority"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	a.File = filepath.Join(a.dir, "ca.pem")
	a.Renew(t, 10*365*24*time.Hour)
	return a
}

// Renew replaces File with a certificate for the same key that has another lifetime.
func (a *Authority) Renew(t testing.TB, lifetime time.Duration) {
	t.Helper()
	check(t, os.WriteFile(a.File, []byte(a.SignedBy(t, a, lifetime)), 0o600))
}

// SignedBy returns a certificate for the authority in PEM form. It is a root if issuer is the authority itself.
func (a *Authority) SignedBy(t testing.TB, issuer *Authority, lifetime time.Duration) string {
	t.Helper()
	template := *a.cert
	template.NotAfter = time.Now().Add(lifetime)
	der, err := x509.CreateCertificate(rand.Reader, &template, issuer.cert, a.key.Public(), issuer.key)
	check(t, err)
	return string(block("CERTIFICATE", der))
}

// Open returns the authority whose certificate and ECDSA key are in two files. Renew replaces the first.
func Open(t testing.TB, file, keyFile string) *Authority {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(file, keyFile)
	check(t, err)
	return &Authority{File: file, cert: pair.Leaf, key: pair.PrivateKey.(*ecdsa.PrivateKey), dir: t.TempDir()}
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	return key
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func block(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// Issue writes a certificate and its key for that subject to a file, and returns its name. It
// is good for 127.0.0.1 and localhost, and for clients.
func (a *Authority) Issue(t testing.TB, subject pkix.Name) string {
	t.Helper()
	a.made++
	file := filepath.Join(a.dir, "cert"+big.NewInt(a.made).String()+".pem")
	a.Write(t, file, subject)
	return file
}

// Write is Issue for a file that may exist.
func (a *Authority) Write(t testing.TB, file string, subject pkix.Name) {
	t.Helper()
	key := newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: subject,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(cmp.Or(a.Lifetime, 20*24*time.Hour)),
		DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, a.cert, key.Public(), a.key)
	check(t, err)
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	check(t, os.WriteFile(file, append(block("CERTIFICATE", der), block("PRIVATE KEY", encoded)...), 0o600))
}

// Client returns a configuration that trusts the authority, and shows the certificate in the
// file, if one is named.
func (a *Authority) Client(t testing.TB, file string) *tls.Config {
	t.Helper()
	pool := x509.NewCertPool()
	pool.AddCert(a.parsed(t))
	config := &tls.Config{RootCAs: pool, ServerName: "localhost", MinVersion: tls.VersionTLS12}
	if file != "" {
		pair, err := tls.LoadX509KeyPair(file, file)
		check(t, err)
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}

func (a *Authority) parsed(t testing.TB) *x509.Certificate {
	t.Helper()
	data, err := os.ReadFile(a.File)
	check(t, err)
	b, _ := pem.Decode(data)
	cert, err := x509.ParseCertificate(b.Bytes)
	check(t, err)
	return cert
}
