package peertls

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/files/secretfile"
)

// Authority makes the certificates of a cluster's nodes. Its directory has
//
//	ca.key     the authority's key: only whoever makes certificates needs it
//	ca.crt     the authority, and the one before it as long as that is trusted
//	node-3/    what node 3 needs
//	node-all/  what any node can use: see AllNodes
type Authority struct {
	// Hosts are names and addresses that the certificates of nodes have, beside the node's id: nodes
	// then show them to clients, too. If Hosts is empty, a certificate keeps the names that it has. The
	// certificate of a new node also gets the names that all other nodes share.
	Hosts []string

	dir     string
	key     crypto.Signer
	trusted []*x509.Certificate // the one that signs first
}

const (
	authorityKeyFile  = "ca.key"
	authorityLifetime = 10 * 365 * 24 * time.Hour
	// clockSkew is how far the clocks of nodes may be apart.
	clockSkew = time.Hour
)

// OpenAuthority reads the authority of a directory, or makes one. made says which.
func OpenAuthority(dir string) (a *Authority, made bool, err error) {
	a = &Authority{dir: dir}
	key, err := os.ReadFile(filepath.Join(dir, authorityKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(filepath.Join(dir, AuthoritiesFile)); err == nil {
			return nil, false, fmt.Errorf("%s has an authority without its key %s: bring the key, or name another directory", dir, authorityKeyFile)
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, false, err
		}
		return a, true, a.renew()
	}
	if err != nil {
		return nil, false, err
	}
	if a.key, err = parseKey(key); err != nil {
		return nil, false, fmt.Errorf("read %s: %w", filepath.Join(dir, authorityKeyFile), err)
	}
	if a.trusted, err = certs.Read(filepath.Join(dir, AuthoritiesFile), ""); err != nil {
		return nil, false, err
	}
	if own, ok := a.key.Public().(*ecdsa.PublicKey); !ok || !own.Equal(a.trusted[0].PublicKey) {
		return nil, false, fmt.Errorf("%s is not the key of the first certificate in %s", authorityKeyFile, AuthoritiesFile)
	}
	return a, false, nil
}

func parseKey(b []byte) (crypto.Signer, error) {
	block, _ := pem.Decode(b)
	if block == nil {
		return nil, errors.New("it has no key in PEM form")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, err
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, errors.New("its key cannot sign")
	}
	return signer, nil
}

// renew makes a new authority, which signs from now on. The one before stays trusted.
func (a *Authority) renew() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject:  pkix.Name{CommonName: "Fanfold authority " + time.Now().UTC().Format(time.DateTime)},
		NotAfter: time.Now().Add(authorityLifetime), KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	c, err := sign(template, template, key.Public(), key)
	if err != nil {
		return err
	}
	a.key, a.trusted = key, append([]*x509.Certificate{c}, a.trusted[:min(1, len(a.trusted))]...)
	// After a crash between these writes, key and certificate do not match, and the next start reports
	// that.
	if err := writeKey(a.dir, authorityKeyFile, key); err != nil {
		return err
	}
	return a.writeTrusted(a.dir)
}

// sign makes a certificate that is valid from now on.
func sign(template, parent *x509.Certificate, public crypto.PublicKey, key crypto.Signer) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return nil, err
	}
	template.SerialNumber, template.NotBefore = serial, time.Now().Add(-clockSkew)
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// Renew makes a new authority. The nodes trust both from now on, as soon as they have their new
// ca.crt; their certificates stay as they are.
func (a *Authority) Renew() error { return a.renew() }

// Forget stops trusting the previous authority.
func (a *Authority) Forget() error {
	a.trusted = a.trusted[:1]
	return a.writeTrusted(a.dir)
}

// Trusted returns how many authorities the nodes trust.
func (a *Authority) Trusted() int { return len(a.trusted) }

// AllNodes, as an id, is for a certificate that all nodes share. It names no node, so they know
// each other by their host names, which have to be among Hosts.
const AllNodes int32 = -1

// Node writes the files of a node, and returns their directory. A certificate is made if renew
// is set, or if there is none with all Hosts.
func (a *Authority) Node(id int32, lifetime time.Duration, renew bool) (string, error) {
	name, uris := "all", []*url.URL(nil)
	if id != AllNodes {
		name, uris = strconv.Itoa(int(id)), []*url.URL{URI(id)}
	}
	dir := filepath.Join(a.dir, "node-"+name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	if err := a.writeTrusted(dir); err != nil {
		return "", err
	}
	hosts, fits, err := a.hosts(filepath.Join(dir, CertificateFile))
	if err != nil || fits && !renew {
		return dir, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Fanfold node " + name}, URIs: uris,
		NotAfter: time.Now().Add(lifetime), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	nameHosts(template, hosts)
	c, err := sign(template, a.trusted[0], key.Public(), a.key)
	if err != nil {
		return "", err
	}
	if err := writeKey(dir, KeyFile, key); err != nil {
		return "", err
	}
	return dir, secretfile.Write(filepath.Join(dir, CertificateFile), encode(c))
}

// hosts returns which names a node's certificate should have, and whether the one that is there
// has them.
func (a *Authority) hosts(path string) (hosts []string, fits bool, err error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		hosts, err := a.SharedHosts()
		for _, host := range a.Hosts {
			if !slices.Contains(hosts, host) {
				hosts = append(hosts, host)
			}
		}
		return hosts, false, err
	}
	list, err := certs.Read(path, "")
	if err != nil {
		return nil, false, err
	}
	if len(a.Hosts) == 0 {
		return Hosts(list[0]), true, nil
	}
	lacks := func(host string) bool { return list[0].VerifyHostname(host) != nil }
	return a.Hosts, !slices.ContainsFunc(a.Hosts, lacks), nil
}

// SharedHosts returns the names that the certificates of all nodes have. A new node gets them too.
func (a *Authority) SharedHosts() (shared []string, err error) {
	entries, err := os.ReadDir(a.dir)
	if err != nil {
		return nil, err
	}
	first := true
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), "node-") {
			continue
		}
		list, err := certs.Read(filepath.Join(a.dir, e.Name(), CertificateFile), "")
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		own := Hosts(list[0])
		if first {
			shared, first = own, false
		}
		shared = slices.DeleteFunc(slices.Clone(shared), func(host string) bool { return !slices.Contains(own, host) })
	}
	return shared, nil
}

// Hosts returns the names and addresses of hosts that a certificate is for.
func Hosts(c *x509.Certificate) []string {
	hosts := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

func nameHosts(c *x509.Certificate, hosts []string) {
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, host)
		}
	}
}

// Server writes a certificate for clients, together with its key. It is for these host names and
// addresses.
func (a *Authority) Server(name string, hosts []string, lifetime time.Duration) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: hosts[0]}, NotAfter: time.Now().Add(lifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	nameHosts(template, hosts)
	c, err := sign(template, a.trusted[0], key.Public(), a.key)
	if err != nil {
		return err
	}
	secret, err := encodeKey(key)
	if err != nil {
		return err
	}
	return secretfile.Write(filepath.Join(a.dir, name), append(encode(c), secret...))
}

func (a *Authority) writeTrusted(dir string) error {
	return secretfile.Write(filepath.Join(dir, AuthoritiesFile), encode(a.trusted...))
}

func encode(list ...*x509.Certificate) []byte {
	var b bytes.Buffer
	for _, c := range list {
		_ = pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}) // a buffer takes everything
	}
	return b.Bytes()
}

func writeKey(dir, name string, key crypto.Signer) error {
	b, err := encodeKey(key)
	if err != nil {
		return err
	}
	return secretfile.Write(filepath.Join(dir, name), b)
}

func encodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}
