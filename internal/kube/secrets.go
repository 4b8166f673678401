package kube

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/auth/peertls"
)

const (
	lifetime    = 365 * 24 * time.Hour
	renewBefore = lifetime / 3
)

// authorityFiles are the files of a peertls.Authority, and the keys of its Secret.
var authorityFiles = []string{"ca.crt", "ca.key"}

// EnsurePassword creates a Secret with a random password, unless the Secret exists.
func (s *Secrets) EnsurePassword(ctx context.Context, name string) error {
	found, err := s.get(ctx, name)
	if err != nil || found.Metadata != nil {
		return err
	}
	return s.put(ctx, name, secret{Data: map[string][]byte{"password": []byte(rand.Text())}})
}

// EnsureCertificate makes sure that a Secret has a certificate for the hosts that does not expire soon.
// Its authority is in the Secret NAME-ca, which no node mounts. A certificate of another authority is
// never replaced, because its clients would not trust the new one.
func (s *Secrets) EnsureCertificate(ctx context.Context, name string, hosts []string, now time.Time) error {
	current, err := s.get(ctx, name)
	if err != nil {
		return err
	}
	flaw := current.flaw(hosts, now)
	if flaw == nil {
		return nil
	}
	stored, err := s.get(ctx, name+"-ca")
	if err != nil {
		return err
	}
	if current.Metadata != nil && (stored.Metadata == nil || !slices.Equal(current.Data["ca.crt"], stored.Data["ca.crt"])) {
		return fmt.Errorf("renew the Secret %s: %w, and its authority is not in the Secret %[1]s-ca: put ca.crt and ca.key there, or renew it yourself", name, flaw)
	}
	authority, files, err := issue(stored.Data, hosts)
	if err != nil {
		return fmt.Errorf("make the certificate of %s: %w", name, err)
	}
	if stored.Metadata == nil {
		if err := s.put(ctx, name+"-ca", secret{Data: authority}); err != nil {
			return err
		}
	}
	for key, value := range current.Data {
		if files[key] == nil {
			files[key] = value
		}
	}
	current.Data = files
	return s.put(ctx, name, current)
}

// flaw returns why the Secret needs a new certificate, or nil.
func (s secret) flaw(hosts []string, now time.Time) error {
	pair, err := tls.X509KeyPair(s.Data[peertls.CertificateFile], s.Data[peertls.KeyFile])
	if err != nil {
		return err
	}
	for _, host := range hosts {
		if !slices.Contains(peertls.Hosts(pair.Leaf), host) {
			return fmt.Errorf("its certificate is not for %s", host)
		}
	}
	if pair.Leaf.NotAfter.Sub(now) < renewBefore {
		return fmt.Errorf("its certificate expires on %s", pair.Leaf.NotAfter.Format(time.DateOnly))
	}
	return nil
}

// issue returns the files of an authority and of a new certificate. If stored is empty, the authority
// is new too.
func issue(stored map[string][]byte, hosts []string) (authority, certificate map[string][]byte, err error) {
	dir, err := os.MkdirTemp("", "fanfold-authority-")
	if err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(dir)
	for _, name := range authorityFiles {
		if stored[name] == nil {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, name), stored[name], 0o600); err != nil {
			return nil, nil, err
		}
	}
	signer, _, err := peertls.OpenAuthority(dir)
	if err != nil {
		return nil, nil, err
	}
	signer.Hosts = hosts
	issued, err := signer.Node(peertls.AllNodes, lifetime, true)
	if err != nil {
		return nil, nil, err
	}
	if authority, err = readFiles(dir, authorityFiles...); err != nil {
		return nil, nil, err
	}
	certificate, err = readFiles(issued, peertls.AuthoritiesFile, peertls.CertificateFile, peertls.KeyFile)
	return authority, certificate, err
}
