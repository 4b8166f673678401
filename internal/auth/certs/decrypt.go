package certs

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"hash"
	"unicode/utf16"
)

// Go's library cannot decrypt keys of PKCS #8. This file does it for the two methods that people's
// keys have: PBES2 (RFC 8018), which is OpenSSL's default, and PBE-SHA1-3DES (RFC 7292), which
// older versions of Java need.

const (
	oidPBES2    = "1.2.840.113549.1.5.13"
	oidPBKDF2   = "1.2.840.113549.1.5.12"
	oidSHA13DES = "1.2.840.113549.1.12.1.3"

	maxIterations = 10_000_000
)

var (
	errPassword = errors.New("the password is wrong")
	errMethod   = errors.New("its method of encryption is not supported")
)

var pbkdf2Hashes = map[string]func() hash.Hash{
	"": sha1.New, "1.2.840.113549.2.7": sha1.New, "1.2.840.113549.2.9": sha256.New, "1.2.840.113549.2.10": sha512.New384, "1.2.840.113549.2.11": sha512.New,
}

var pbes2Ciphers = map[string]struct {
	keyBytes int
	open     func([]byte) (cipher.Block, error)
}{
	"2.16.840.1.101.3.4.1.2": {16, aes.NewCipher}, "2.16.840.1.101.3.4.1.22": {24, aes.NewCipher}, "2.16.840.1.101.3.4.1.42": {32, aes.NewCipher},
	"1.2.840.113549.3.7": {24, des.NewTripleDESCipher},
}

func isEncrypted(key *pem.Block) bool {
	return key.Type == "ENCRYPTED PRIVATE KEY" || key.Headers["DEK-Info"] != ""
}

// decrypt returns a private key without its encryption.
func decrypt(key *pem.Block, password string) (*pem.Block, error) {
	if password == "" {
		return nil, errors.New("there is no password")
	}
	if key.Headers["DEK-Info"] != "" { // OpenSSL's form from before PKCS #8
		//lint:ignore SA1019 people have such files, and only the operator supplies them
		der, err := x509.DecryptPEMBlock(key, []byte(password)) //nolint:staticcheck // as above
		return &pem.Block{Type: key.Type, Bytes: der}, err
	}
	var info struct {
		Method pkix.AlgorithmIdentifier
		Data   []byte
	}
	if _, err := asn1.Unmarshal(key.Bytes, &info); err != nil {
		return nil, errMethod
	}
	derive := map[string]func([]byte, string) (cipher.Block, []byte, error){oidPBES2: derivePBES2, oidSHA13DES: deriveSHA13DES}[info.Method.Algorithm.String()]
	if derive == nil {
		return nil, errMethod
	}
	block, iv, err := derive(info.Method.Parameters.FullBytes, password)
	if err != nil || len(iv) != block.BlockSize() || len(info.Data) == 0 || len(info.Data)%len(iv) != 0 {
		return nil, errMethod
	}
	der := make([]byte, len(info.Data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(der, info.Data)
	der = der[:max(0, len(der)-int(der[len(der)-1]))] // the last byte is the length of the padding
	if _, err := x509.ParsePKCS8PrivateKey(der); err != nil {
		return nil, errPassword
	}
	return &pem.Block{Type: "PRIVATE KEY", Bytes: der}, nil
}

// stretching holds the parameters of the key derivation, which turns a password into a key.
type stretching struct {
	Salt       []byte
	Iterations int
	KeyBytes   int                      `asn1:"optional"`
	Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
}

func parseStretching(der []byte) (s stretching, ok bool) {
	_, err := asn1.Unmarshal(der, &s)
	return s, err == nil && len(s.Salt) > 0 && s.Iterations > 0 && s.Iterations <= maxIterations
}

func derivePBES2(parameters []byte, password string) (block cipher.Block, iv []byte, err error) {
	var p struct{ Derivation, Cipher pkix.AlgorithmIdentifier }
	if _, err := asn1.Unmarshal(parameters, &p); err != nil {
		return nil, nil, err
	}
	s, ok := parseStretching(p.Derivation.Parameters.FullBytes)
	newHash, c := pbkdf2Hashes[s.Hash.Algorithm.String()], pbes2Ciphers[p.Cipher.Algorithm.String()]
	if !ok || p.Derivation.Algorithm.String() != oidPBKDF2 || newHash == nil || c.open == nil {
		return nil, nil, errMethod
	}
	key, err := pbkdf2.Key(newHash, password, s.Salt, s.Iterations, c.keyBytes)
	if err != nil {
		return nil, nil, err
	}
	block, err = c.open(key)
	return block, p.Cipher.Parameters.Bytes, err
}

func deriveSHA13DES(parameters []byte, password string) (block cipher.Block, iv []byte, err error) {
	s, ok := parseStretching(parameters)
	if !ok {
		return nil, nil, errMethod
	}
	const forKey, forIV = 1, 2
	block, err = des.NewTripleDESCipher(s.derivePKCS12(password, forKey, 24))
	return block, s.derivePKCS12(password, forIV, des.BlockSize), err
}

// derivePKCS12 is RFC 7292, appendix B.2, with SHA-1.
func (s stretching) derivePKCS12(password string, purpose byte, size int) (out []byte) {
	const v = sha1.BlockSize
	fill := func(b []byte) []byte { return bytes.Repeat(b, v)[:(len(b)+v-1)/v*v] }
	var secret []byte
	for _, unit := range utf16.Encode([]rune(password + "\x00")) {
		secret = binary.BigEndian.AppendUint16(secret, unit)
	}
	input := append(fill(s.Salt), fill(secret)...)
	for len(out) < size {
		sum := sha1.Sum(append(fill([]byte{purpose}), input...))
		for range s.Iterations - 1 {
			sum = sha1.Sum(sum[:])
		}
		out = append(out, sum[:]...)
		// Each block of the input is a number, to which the repeated sum and 1 are added.
		for at := 0; at < len(input); at += v {
			for i, carry := v-1, 1; i >= 0; i-- {
				carry += int(input[at+i]) + int(sum[i%sha1.Size])
				input[at+i], carry = byte(carry), carry>>8
			}
		}
	}
	return out[:size]
}
