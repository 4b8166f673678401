package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/certtest"
)

func readText(t testing.TB, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestPEMAsPeopleHaveIt(t *testing.T) {
	ca := certtest.NewAuthority(t)
	own, authority := readText(t, ca.Issue(t, pkix.Name{CommonName: "a"})), readText(t, ca.File)
	all := own + authority
	for name, text := range map[string]string{
		"byte-order mark":  "\ufeff" + all,
		"UTF-16":           strings.Join(strings.Split(all, ""), "\x00") + "\x00",
		"indented":         "\t " + strings.ReplaceAll(all, "\n", " \r\n    "),
		"in one line":      strings.ReplaceAll(all, "\n", " "),
		"authority first":  authority + own + authority,
		"with other lines": "0: Certificate\n" + all + "#" + readText(t, certtest.NewAuthority(t).File),
	} {
		file := filepath.Join(t.TempDir(), "server.pem")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if pair, err := Pair(Source{Certificates: file}); err != nil || len(pair.Certificate) != 2 || pair.Leaf.Subject.CommonName != "a" || !bytes.Equal(pair.Certificate[0], pair.Leaf.Raw) {
			t.Errorf("%s: %d certificates, %v", name, len(pair.Certificate), err)
		}
	}
}

// The keys are made by testdata/make.sh.
func TestEncryptedKeys(t *testing.T) {
	for _, name := range []string{"aes.key", "3des.key", "sha1-3des.key", "traditional.key"} {
		for password, opens := range map[string]bool{"changeit": true, "wrong": false, "": false} {
			_, err := Pair(Source{Certificates: "testdata/test.crt", Key: filepath.Join("testdata", name), KeyPassword: password})
			if (err == nil) != opens {
				t.Errorf("%s with the password %q: %v", name, password, err)
			}
		}
	}
}

func TestKeyStores(t *testing.T) {
	for _, ending := range []string{".jks", ".p12"} {
		source := Source{Certificates: "../../files/javastore/testdata/key" + ending, Authorities: "../../files/javastore/testdata/trust" + ending, CertificatesPassword: "changeit", AuthoritiesPassword: "changeit"}
		if s, err := Load(source, &tls.Config{}, quiet()); err != nil || shown(s) != "alice" {
			t.Errorf("%s: %v", ending, err)
		}
	}
}

func TestKeyIsReadAfterChmod(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("files have no modes")
	}
	ca := certtest.NewAuthority(t)
	file := ca.Issue(t, pkix.Name{CommonName: "old"})
	s, err := Load(Source{Certificates: file}, &tls.Config{}, quiet())
	if err != nil {
		t.Fatal(err)
	}
	ca.Write(t, file, pkix.Name{CommonName: "the renewed one"})
	for _, step := range []struct {
		mode os.FileMode
		want string
	}{{0o644, "old"}, {0o600, "the renewed one"}} {
		if err := os.Chmod(file, step.mode); err != nil {
			t.Fatal(err)
		}
		if s.refresh(); shown(s) != step.want {
			t.Errorf("with the mode %o it shows %q", step.mode, shown(s))
		}
	}
}

func FuzzKey(f *testing.F) {
	for _, name := range []string{"aes.key", "sha1-3des.key", "traditional.key"} {
		text := []byte(readText(f, filepath.Join("testdata", name)))
		f.Add(text)
		f.Add(decodePEM(text)[0].Bytes)
	}
	f.Fuzz(func(_ *testing.T, data []byte) {
		for _, b := range append(decodePEM(data), &pem.Block{Bytes: data}) {
			_, _ = decrypt(b, "changeit") // it must not panic
		}
	})
}
