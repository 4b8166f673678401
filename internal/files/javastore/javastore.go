// Package javastore reads the key stores that Java programs have: files of PKCS #12, and of JKS,
// Java's older format. It has no state and starts no goroutines.
package javastore

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"software.sslmate.com/src/go-pkcs12"
)

// ErrPassword says that the password of a store is wrong.
var ErrPassword = errors.New("the password of the key store is wrong, or the file is damaged")

// Is reports whether a file has a key store. Its name does not tell: Java's keytool writes PKCS #12
// into a file that ends with .jks.
func Is(data []byte) bool {
	return isJKS(data) || len(data) > 1 && data[0] == 0x30 && data[1] >= 0x80 // a long sequence in DER, which is no text
}

// PEM returns the certificates and the key of a store as PEM text. The certificate of the key comes
// first, if there is a key. keyPassword is for a key of JKS; empty means that of the store.
func PEM(data []byte, password, keyPassword string) ([]byte, error) {
	keyPassword = cmp.Or(keyPassword, password)
	return toPEM(data, password, &keyPassword)
}

// Certificates is PEM without the key. As in Java, a store of JKS needs no password for that.
func Certificates(data []byte, password string) ([]byte, error) { return toPEM(data, password, nil) }

// toPEM leaves the key out if keyPassword is nil.
func toPEM(data []byte, password string, keyPassword *string) ([]byte, error) {
	var found contents
	var err error
	if isJKS(data) {
		found, err = readJKS(data, password, keyPassword)
	} else {
		found, err = readPKCS12(data, password)
	}
	if err != nil {
		return nil, err
	}
	if len(found.certificates) == 0 {
		return nil, errors.New("the key store has no certificates")
	}
	var text []byte
	for _, der := range found.certificates {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	if found.key != nil && keyPassword != nil {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: found.key})...)
	}
	return text, nil
}

// contents are parts of a store in DER form.
type contents struct {
	certificates [][]byte // those of the key first
	key          []byte   // PKCS #8
}

// readPKCS12 reads a store with trusted certificates, or with a key and its certificates.
func readPKCS12(data []byte, password string) (contents, error) {
	var found contents
	trusted, err := pkcs12.DecodeTrustStore(data, password)
	if err == nil {
		for _, c := range trusted {
			found.certificates = append(found.certificates, c.Raw)
		}
		return found, nil
	}
	if errors.Is(err, pkcs12.ErrIncorrectPassword) && password == "" {
		return found, errors.New("a key store of PKCS #12 is encrypted, and needs its password: set ssl.keystore.password or ssl.truststore.password")
	}
	if errors.Is(err, pkcs12.ErrIncorrectPassword) {
		return found, ErrPassword
	}
	key, own, others, err := pkcs12.DecodeChain(data, password)
	if err != nil && strings.Contains(err.Error(), "private key missing") { // the library has no value for this error
		return found, errors.New("the key store has no key, and no certificate that is marked as trusted; name the PEM file of the certificates, or make the store with keytool -importcert")
	}
	if err != nil {
		return found, fmt.Errorf("read a key store of PKCS #12: %w", err)
	}
	if found.key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return found, fmt.Errorf("the key of the key store: %w", err)
	}
	found.certificates = append(found.certificates, own.Raw)
	for _, c := range others {
		found.certificates = append(found.certificates, c.Raw)
	}
	return found, nil
}
