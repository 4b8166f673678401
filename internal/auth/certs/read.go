package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/javastore"
	"github.com/fanfold/fanfold/internal/files/secretfile"
	"github.com/fanfold/fanfold/internal/files/textfile"
)

// contents are the certificates and keys of a file or a setting.
type contents struct {
	path      string // empty: a setting
	blocks    []*pem.Block
	protected bool // they come from a key store with a password
}

func (c *contents) place() string { return cmp.Or(c.path, "the setting") }

// load reads a file, or else the text. openStore turns a key store into PEM text.
func load(path, inline string, openStore func([]byte) ([]byte, error)) (contents, error) {
	c := contents{path: path}
	// A properties file has the text in one line, with or without \n.
	data := []byte(strings.NewReplacer(`\n`, "\n", `\r`, "\n").Replace(inline))
	var err error
	if path != "" {
		if data, err = os.ReadFile(path); err != nil {
			return c, fmt.Errorf("read a certificate or key: %w", err)
		}
	}
	if _, err := x509.ParseCertificate(data); err == nil { // DER, as Windows exports it
		c.blocks = []*pem.Block{{Type: certificateBlock, Bytes: data}}
		return c, nil
	}
	if c.protected = javastore.Is(data); c.protected {
		if data, err = openStore(data); err != nil {
			return c, fmt.Errorf("%s: %w", c.place(), err)
		}
	}
	c.blocks = decodePEM(data)
	return c, nil
}

const certificateBlock = "CERTIFICATE"

var (
	pemComment = regexp.MustCompile(`(?m)^\s*#.*$`)
	pemBlock   = regexp.MustCompile(`(?s)-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END [A-Z0-9 ]+-----`)
	pemHeader  = regexp.MustCompile(`(Proc-Type|DEK-Info):\s*(\S+)`)
)

// decodePEM returns the blocks of a text. Unlike package pem it takes a byte-order mark,
// indentation, and blocks whose lines were joined. Like that package it skips damaged blocks.
func decodePEM(data []byte) (blocks []*pem.Block) {
	text, err := textfile.Decode(data)
	if err != nil {
		text = string(data)
	}
	for _, found := range pemBlock.FindAllStringSubmatch(pemComment.ReplaceAllString(text, ""), -1) {
		b := &pem.Block{Type: found[1], Headers: map[string]string{}}
		for _, header := range pemHeader.FindAllStringSubmatch(found[2], -1) {
			b.Headers[header[1]] = header[2]
		}
		body := strings.Join(strings.Fields(pemHeader.ReplaceAllString(found[2], "")), "")
		if b.Bytes, err = base64.StdEncoding.DecodeString(body); err == nil {
			blocks = append(blocks, b)
		}
	}
	return blocks
}

// certificates returns the parsed certificates. It is an error if there is none.
func (c *contents) certificates() (list []*x509.Certificate, err error) {
	for _, b := range c.blocks {
		if b.Type != certificateBlock {
			continue
		}
		parsed, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			return nil, fmt.Errorf("read certificate %d of %s: %w", len(list)+1, c.place(), err)
		}
		list = append(list, parsed)
	}
	if len(list) == 0 {
		return nil, fmt.Errorf("%s has no certificate in PEM form", c.place())
	}
	return list, nil
}

// key returns the first private key as PEM text. It refuses one that every user of the machine can
// read without a password.
func (c *contents) key(source *Source) ([]byte, error) {
	at := slices.IndexFunc(c.blocks, func(b *pem.Block) bool { return strings.HasSuffix(b.Type, "PRIVATE KEY") })
	if at < 0 {
		return nil, fmt.Errorf("%s has no private key", c.place())
	}
	key := c.blocks[at]
	if isEncrypted(key) {
		plain, err := decrypt(key, source.KeyPassword)
		if err != nil {
			return nil, fmt.Errorf("the key in %s is encrypted: %w; set ssl.key.password, or decrypt it with: openssl pkey -in KEY -out PLAIN", c.place(), err)
		}
		return pem.EncodeToMemory(plain), nil
	}
	if c.path != "" && (!c.protected || source.CertificatesPassword+source.KeyPassword == "") {
		info, err := os.Stat(c.path)
		if err != nil {
			return nil, fmt.Errorf("look at the key's file: %w", err)
		}
		if secretfile.Shared(info) {
			return nil, fmt.Errorf("%s has a secret key, and every user of this machine can read it; run: chmod o= %[1]s", c.path)
		}
	}
	return pem.EncodeToMemory(key), nil
}

// Pair reads the source's certificates and its key. The certificates may be in any order.
func Pair(source Source) (tls.Certificate, error) {
	openStore := func(data []byte) ([]byte, error) {
		return javastore.PEM(data, source.CertificatesPassword, source.KeyPassword)
	}
	chain, err := load(source.Certificates, source.CertificatesPEM, openStore)
	secret := chain
	if err == nil && source.Key+source.KeyPEM != "" {
		secret, err = load(source.Key, source.KeyPEM, openStore)
	}
	if err != nil {
		return tls.Certificate{}, err
	}
	list, err := chain.certificates()
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := secret.key(&source)
	if err != nil {
		return tls.Certificate{}, err
	}
	var mismatch error
	for _, leaf := range list {
		pair, err := tls.X509KeyPair(pem.EncodeToMemory(&pem.Block{Type: certificateBlock, Bytes: leaf.Raw}), key)
		if err == nil {
			pair.Certificate = chainOf(leaf, list)
			return pair, nil
		}
		mismatch = cmp.Or(mismatch, err)
	}
	return tls.Certificate{}, fmt.Errorf("use the certificate and key of %s: %w", secret.place(), mismatch)
}

// chainOf returns each certificate once: leaf, its issuer, that one's issuer, and then the rest.
func chainOf(leaf *x509.Certificate, all []*x509.Certificate) (chain [][]byte) {
	rest := slices.Clone(all)
	for next := leaf; ; {
		chain = append(chain, next.Raw)
		if rest = slices.DeleteFunc(rest, next.Equal); len(rest) == 0 {
			return chain
		}
		next = rest[max(0, slices.IndexFunc(rest, func(c *x509.Certificate) bool { return bytes.Equal(c.RawSubject, next.RawIssuer) }))]
	}
}

// Trusted reads the source's authorities.
func Trusted(source Source) (*x509.CertPool, error) {
	list, err := read(source.Authorities, source.AuthoritiesPEM, source.AuthoritiesPassword)
	if err != nil {
		return nil, err
	}
	return poolOf(list), nil
}

func poolOf(list []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range list {
		pool.AddCert(c)
	}
	return pool
}

// Pool reads the certificates of authorities, from a file or a text.
func Pool(path, inline string) (*x509.CertPool, error) {
	return Trusted(Source{Authorities: path, AuthoritiesPEM: inline})
}

// Read returns the certificates in a file or a text. There is at least one.
func Read(path, inline string) ([]*x509.Certificate, error) { return read(path, inline, "") }

func read(path, inline, password string) ([]*x509.Certificate, error) {
	c, err := load(path, inline, func(data []byte) ([]byte, error) { return javastore.Certificates(data, password) })
	if err != nil {
		return nil, err
	}
	return c.certificates()
}
