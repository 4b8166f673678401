package javastore

import (
	"bytes"
	"crypto/sha1"
	"crypto/subtle"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"unicode/utf16"

	"github.com/fanfold/fanfold/internal/binread"
)

// A JKS file. Numbers are big endian, a text is behind its length in two bytes, and a block behind
// its length in four:
//
//	magic     4 bytes, 0xFEEDFEED
//	version   4 bytes, 1 or 2
//	count     4 bytes
//	entries   kind      4 bytes: 1 is a key, 2 a trusted certificate
//	          alias     text
//	          date      8 bytes
//	          a key:    block, encrypted; 4 bytes, the number of its certificates; those
//	          a certificate: text "X.509", only in version 2; block
//	digest    20 bytes, SHA-1 of the password, a constant and all before
const (
	jksMagic    = 0xFEEDFEED
	jksKey      = 1
	jksTrusted  = 2
	digestBytes = sha1.Size
)

var errJKS = errors.New("the key store (JKS) is damaged")

func isJKS(data []byte) bool { return len(data) >= 4 && binary.BigEndian.Uint32(data) == jksMagic }

// readJKS reads all trusted certificates, and the first key with its certificates. The password
// only shows that the file is unchanged, so it may be empty. Without keyPassword no key is read.
func readJKS(data []byte, password string, keyPassword *string) (contents, error) {
	var found contents
	if len(data) < 12+digestBytes {
		return found, errJKS
	}
	body, digest := data[:len(data)-digestBytes], data[len(data)-digestBytes:]
	if password != "" && !bytes.Equal(jksDigest(body, password), digest) {
		return found, ErrPassword
	}
	r := jksReader{Reader: binread.Reader{Rest: body[4:]}, version: binary.BigEndian.Uint32(body[4:])}
	r.Uint32() // the version
	for count := r.Uint32(); count > 0 && r.Err == nil; count-- {
		kind := r.Uint32()
		r.text() // its alias
		r.Take(8)
		if kind == jksTrusted {
			found.certificates = append(found.certificates, r.certificate())
			continue
		}
		if kind != jksKey {
			return found, errJKS
		}
		encrypted := r.block()
		var chain [][]byte
		for n := r.Uint32(); n > 0 && r.Err == nil; n-- {
			chain = append(chain, r.certificate())
		}
		if keyPassword == nil {
			found.certificates = append(found.certificates, chain...)
		} else if found.key == nil && r.Err == nil {
			var err error
			if found.key, err = decryptKey(encrypted, *keyPassword); err != nil {
				return found, err
			}
			found.certificates = append(chain, found.certificates...)
		}
	}
	if r.Err != nil {
		return found, errJKS
	}
	return found, nil
}

// jksReader reads parts of a file. After the end of the data, all are empty.
type jksReader struct {
	binread.Reader
	version uint32
}

func (r *jksReader) block() []byte { return r.Take(int(r.Uint32())) }

func (r *jksReader) text() { r.Take(int(r.Uint16())) }

func (r *jksReader) certificate() []byte {
	if r.version > 1 {
		r.text()
	}
	return r.block()
}

func jksDigest(body []byte, password string) []byte {
	digest := sha1.Sum(append(append(utf16BE(password), "Mighty Aphrodite"...), body...))
	return digest[:]
}

func utf16BE(text string) []byte {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = binary.BigEndian.AppendUint16(b, unit)
	}
	return b
}

// decryptKey opens a key with Java's own method for JKS. The encrypted key begins with a salt and
// ends with the SHA-1 of password and key. Between them, the key is combined (XOR) with a stream:
// each 20 bytes of it are the SHA-1 of the password and of the 20 bytes before, at first the salt.
func decryptKey(encrypted []byte, password string) ([]byte, error) {
	var info struct {
		Algorithm pkix.AlgorithmIdentifier
		Data      []byte
	}
	if _, err := asn1.Unmarshal(encrypted, &info); err != nil || len(info.Data) < 2*digestBytes {
		return nil, errJKS
	}
	secret := utf16BE(password)
	last, check := info.Data[:digestBytes], info.Data[len(info.Data)-digestBytes:]
	key := bytes.Clone(info.Data[digestBytes : len(info.Data)-digestBytes])
	for at := 0; at < len(key); at += digestBytes {
		next := sha1.Sum(append(bytes.Clone(secret), last...))
		subtle.XORBytes(key[at:], key[at:], next[:])
		last = next[:]
	}
	if want := sha1.Sum(append(secret, key...)); !bytes.Equal(want[:], check) {
		return nil, errors.New("the key in the key store has another password: set ssl.key.password")
	}
	return key, nil
}
