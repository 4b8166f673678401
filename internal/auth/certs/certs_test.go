package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/testing/certtest"
)

func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

func shown(s *Server) string {
	s.looked.Store(new(time.Time)) // as if a second had passed
	return s.Config().Certificates[0].Leaf.Subject.CommonName
}

func TestReload(t *testing.T) {
	ca := certtest.NewAuthority(t)
	file := ca.Issue(t, pkix.Name{CommonName: "first"})
	s, err := Load(Source{Certificates: file, Authorities: ca.File}, &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert}, quiet())
	if err != nil {
		t.Fatal(err)
	}
	old := s.Config()
	if got := shown(s); got != "first" || old.ClientCAs == nil || old.ClientAuth != tls.RequireAndVerifyClientCert || !old.SessionTicketsDisabled {
		t.Errorf("it shows %q with %+v", got, old)
	}
	later := time.Now()
	change := func(do func()) { // file systems may give two changes the same time
		do()
		later = later.Add(time.Second)
		if err := os.Chtimes(file, later, later); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}
	change(func() { ca.Write(t, file, pkix.Name{CommonName: "second"}) })
	if got := s.Config().Certificates[0].Leaf.Subject.CommonName; got != "first" {
		t.Errorf("the files are looked at all the time: it shows %q", got)
	}
	if got := shown(s); got != "second" {
		t.Errorf("after a change it shows %q", got)
	}
	change(func() { _ = os.WriteFile(file, []byte("half a fi"), 0o600) })
	if got := shown(s); got != "second" {
		t.Errorf("with a broken file it shows %q", got)
	}
	findings := s.FindingSource("SSL").Check
	if found := findings(); len(found) != 1 || !strings.Contains(found[0].What, "its SSL listener cannot use") {
		t.Errorf("with a broken file the findings are %+v", found)
	}
	change(func() { _ = os.Remove(file) })
	if got := shown(s); got != "second" {
		t.Errorf("without a file it shows %q", got)
	}
	change(func() { ca.Write(t, file, pkix.Name{CommonName: "third"}) })
	if got := shown(s); got != "third" {
		t.Errorf("when the file is back it shows %q", got)
	}
	if found := findings(); len(found) > 0 {
		t.Errorf("when the file is back the findings are %+v", found)
	}
	err = s.Require(func(c *x509.Certificate) error {
		if c.Subject.CommonName != "third" {
			return errors.New("it is another's")
		}
		return nil
	})
	change(func() { ca.Write(t, file, pkix.Name{CommonName: "another"}) })
	if got := shown(s); err != nil || got != "third" || len(findings()) != 1 {
		t.Errorf("with a certificate that fails the check it shows %q; %v", got, err)
	}
}

func TestRefusals(t *testing.T) {
	ca := certtest.NewAuthority(t)
	good := ca.Issue(t, pkix.Name{CommonName: "a"})
	write := func(content string, mode os.FileMode) string {
		file := filepath.Join(t.TempDir(), "x.pem")
		if err := os.WriteFile(file, []byte(content), mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(file, mode); err != nil { // whatever the umask is
			t.Fatal(err)
		}
		return file
	}
	content, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	cases := map[string]struct {
		source Source
		want   string
	}{
		"no file":           {Source{Certificates: filepath.Join(t.TempDir(), "none.pem")}, "none.pem"},
		"another key":       {Source{Certificates: good, Key: ca.Issue(t, pkix.Name{})}, "does not match"},
		"no key":            {Source{Certificates: ca.File}, "private key"},
		"an encrypted key":  {Source{Certificates: good, Key: write("-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n", 0o600)}, "openssl pkey"},
		"no authority":      {Source{Certificates: good, Authorities: write("nothing", 0o644)}, "has no certificate"},
		"text, another key": {Source{CertificatesPEM: string(content), Key: ca.Issue(t, pkix.Name{})}, "does not match"},
	}
	if runtime.GOOS != "windows" {
		cases["everybody reads the key"] = struct {
			source Source
			want   string
		}{Source{Certificates: write(string(content), 0o644)}, "chmod o="}
	}
	for name, c := range cases {
		if _, err := Load(c.source, &tls.Config{}, quiet()); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v; want %q", name, err, c.want)
		}
	}
	inOneLine := strings.ReplaceAll(string(content), "\n", `\n`)
	for _, text := range []string{string(content), inOneLine} {
		if _, err := Load(Source{CertificatesPEM: text}, &tls.Config{}, quiet()); err != nil {
			t.Errorf("PEM as text: %v", err)
		}
	}
}

// lines gets what is logged.
type lines chan string

func (l lines) Write(b []byte) (int, error) { l <- string(b); return len(b), nil }

func TestExpiryIsANoteAndThenARisk(t *testing.T) {
	const day = 24 * time.Hour
	ca := certtest.NewAuthority(t)
	for lifetime, want := range map[time.Duration][]finding.Severity{
		15 * day: nil, 13 * day: {finding.Note}, 40 * time.Second: {finding.Risk}, -time.Minute: {finding.Problem},
	} {
		ca.Lifetime = lifetime
		s, err := Load(Source{Certificates: ca.Issue(t, pkix.Name{})}, &tls.Config{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		var got []finding.Severity
		for _, f := range s.FindingSource("SSL").Check() {
			got = append(got, f.Severity)
		}
		if !slices.Equal(got, want) {
			t.Errorf("with %v left, the findings are %v, want %v", lifetime, got, want)
		}
	}
}

func TestExpiryIsTheEarliestOfTheChain(t *testing.T) {
	ca := certtest.NewAuthority(t)
	ca.Renew(t, 24*time.Hour)
	read := func(file string) string {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	leaf := read(ca.Issue(t, pkix.Name{CommonName: "for 20 days"}))
	ca.Lifetime = time.Hour
	unrelated, _, _ := strings.Cut(read(ca.Issue(t, pkix.Name{CommonName: "unrelated"})), "-----BEGIN PRIVATE KEY")
	s, err := Load(Source{CertificatesPEM: leaf + unrelated + read(ca.File)}, &tls.Config{}, quiet())
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(s.Expires()).Round(time.Hour); left != 24*time.Hour {
		t.Errorf("the chain expires in %v, want a day", left)
	}
	if found := s.FindingSource("SSL").Check(); len(found) != 1 || !strings.Contains(found[0].What, `CA certificate "CN=test authority"`) {
		t.Errorf("the findings are %+v", found)
	}
}

// A certificate that ends within 30 days is reported at once.
func TestWatchReportsTheEnd(t *testing.T) {
	said := make(lines, 1)
	ca := certtest.NewAuthority(t)
	s, err := Load(Source{Certificates: ca.Issue(t, pkix.Name{CommonName: "short"})}, &tls.Config{}, slog.New(slog.NewTextHandler(said, nil)))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.Watch(ctx)
	}()
	if line := <-said; !strings.Contains(line, "ends soon") || !strings.Contains(line, s.Expires().Format(time.DateOnly)) {
		t.Errorf("it says %q", line)
	}
	stop()
	<-ended
}

func TestLinkToFileOfSameTimeAndSize(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("symbolic links need a privilege there")
	}
	ca, link := certtest.NewAuthority(t), filepath.Join(t.TempDir(), "server.pem")
	point := func(name string) {
		file, same := ca.Issue(t, pkix.Name{CommonName: name}), time.Unix(1, 0)
		text := readText(t, file)
		text += strings.Repeat("\n", 8192-len(text))
		if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), os.Chtimes(file, same, same), os.RemoveAll(link), os.Symlink(file, link)); err != nil {
			t.Fatal(err)
		}
	}
	point("first")
	s, err := Load(Source{Certificates: link}, &tls.Config{}, quiet())
	if err != nil {
		t.Fatal(err)
	}
	if point("second"); shown(s) != "second" {
		t.Errorf("after the link has changed it shows %q", shown(s))
	}
}
