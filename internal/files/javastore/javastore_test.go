package javastore

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// The files in testdata are made by Java's keytool, with the password changeit: see make.sh there.
func read(t testing.TB, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	if !Is(data) {
		t.Fatalf("%s is not taken for a key store", name)
	}
	return data
}

func TestStores(t *testing.T) {
	for _, c := range []struct {
		name         string
		certificates int
		key          bool
	}{
		{"trust.jks", 2, false}, {"trust.p12", 2, false}, {"trust-old.p12", 2, false},
		{"key.jks", 2, true}, {"key.p12", 2, true}, {"key-old.p12", 2, true},
	} {
		data := read(t, c.name)
		text, err := PEM(data, "changeit", "")
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		certificates := 0
		for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
			if block.Type == "CERTIFICATE" {
				certificates++
			}
		}
		_, err = tls.X509KeyPair(text, text)
		if certificates != c.certificates || c.key != (err == nil) {
			t.Errorf("%s has %d certificates, and for its key: %v", c.name, certificates, err)
		}
		if _, err := PEM(data, "wrong", ""); !errors.Is(err, ErrPassword) {
			t.Errorf("%s with a wrong password: %v", c.name, err)
		}
	}
	for _, text := range []string{"", "-----BEGIN CERTIFICATE-----"} {
		if Is([]byte(text)) {
			t.Errorf("%q is taken for a key store", text)
		}
	}
}

func TestPasswordsOfJKS(t *testing.T) {
	for _, name := range []string{"trust.jks", "key.jks"} {
		if text, err := Certificates(read(t, name), ""); err != nil || bytes.Contains(text, []byte("KEY-----")) {
			t.Errorf("%s without its password: %v", name, err)
		}
	}
	// The store gets another password, and its key keeps the old one.
	data := read(t, "key.jks")
	copy(data[len(data)-digestBytes:], jksDigest(data[:len(data)-digestBytes], "store"))
	for keyPassword, opens := range map[string]bool{"": false, "changeit": true} {
		if _, err := PEM(data, "store", keyPassword); (err == nil) != opens {
			t.Errorf("with the key's password %q: %v", keyPassword, err)
		}
	}
}

// FuzzPEM changes stores. Those of JKS get the digest that fits, or nothing behind it would be read.
func FuzzPEM(f *testing.F) {
	for _, name := range []string{"trust.jks", "key.jks", "trust.p12"} {
		f.Add(read(f, name))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if isJKS(data) && len(data) > digestBytes {
			body := data[:len(data)-digestBytes]
			data = append(body[:len(body):len(body)], jksDigest(body, "changeit")...)
		}
		text, err := PEM(data, "changeit", "")
		if (err == nil) != (len(text) > 0) {
			t.Errorf("%d bytes, %v", len(text), err)
		}
	})
}
