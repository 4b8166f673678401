package scram

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"fmt"
	"hash"
)

// Mechanism is a hash function for SCRAM, with its number in Kafka's requests (KIP-554).
type Mechanism int8

// The mechanisms.
const (
	SHA256 Mechanism = 1
	SHA512 Mechanism = 2
)

// Mechanisms has all of them, in ascending order.
var Mechanisms = []Mechanism{SHA256, SHA512}

// Bounds of iterations, as in Kafka.
const (
	MinIterations = 4096
	MaxIterations = 16384
)

// Named returns the mechanism with that name in SASL.
func Named(name string) (Mechanism, bool) {
	for _, m := range Mechanisms {
		if m.String() == name {
			return m, true
		}
	}
	return 0, false
}

// Known reports whether m is a mechanism.
func (m Mechanism) Known() bool { return m == SHA256 || m == SHA512 }

// String returns the mechanism's name in SASL.
func (m Mechanism) String() string {
	switch m {
	case SHA256:
		return "SCRAM-SHA-256"
	case SHA512:
		return "SCRAM-SHA-512"
	}
	return fmt.Sprintf("Mechanism(%d)", int8(m))
}

// Size returns how many bytes the mechanism's keys and proofs have.
func (m Mechanism) Size() int {
	if m == SHA512 {
		return sha512.Size
	}
	return sha256.Size
}

func (m Mechanism) newHash() hash.Hash {
	if m == SHA512 {
		return sha512.New()
	}
	return sha256.New()
}

func (m Mechanism) hash(b []byte) []byte {
	h := m.newHash()
	h.Write(b)
	return h.Sum(nil)
}

func (m Mechanism) hmac(key []byte, text string) []byte {
	h := hmac.New(m.newHash, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

// Credential is what is stored of a user's password, for one mechanism.
type Credential struct {
	Mechanism  Mechanism
	Iterations int32
	Salt       []byte
	StoredKey  []byte
	ServerKey  []byte
}

// String returns the credential without its keys, so that no log shows them.
func (c Credential) String() string {
	return fmt.Sprintf("%s, %d iterations", c.Mechanism, c.Iterations)
}

// GoString is String: %#v shows no keys either.
func (c Credential) GoString() string { return c.String() }

// Check returns an error if the credential is malformed. Its keys may still belong to no password.
func (c Credential) Check() error {
	switch {
	case !c.Mechanism.Known():
		return fmt.Errorf("mechanism %d is not known", int8(c.Mechanism))
	case c.Iterations < MinIterations || c.Iterations > MaxIterations:
		return fmt.Errorf("%d iterations are not from %d to %d", c.Iterations, MinIterations, MaxIterations)
	case len(c.Salt) == 0 || len(c.Salt) > 1024:
		return fmt.Errorf("a salt has 1 to 1024 bytes, not %d", len(c.Salt))
	case len(c.StoredKey) != c.Mechanism.Size() || len(c.ServerKey) != c.Mechanism.Size():
		return fmt.Errorf("a key of %s has %d bytes", c.Mechanism, c.Mechanism.Size())
	}
	return nil
}

// NewSalt returns a random salt.
func NewSalt() []byte {
	salt := make([]byte, 20)
	_, _ = rand.Read(salt) // never fails
	return salt
}

// SaltedPassword returns the key that a client derives from its password. It is as good as
// the password.
func SaltedPassword(m Mechanism, password string, salt []byte, iterations int32) []byte {
	key, err := pbkdf2.Key(m.newHash, password, salt, int(iterations), m.Size())
	if err != nil { // only where the program runs under FIPS 140-3 with a short salt
		panic("scram: " + err.Error())
	}
	return key
}

// NewCredential returns the credential of a salted password.
func NewCredential(m Mechanism, salted, salt []byte, iterations int32) Credential {
	return Credential{
		Mechanism: m, Iterations: iterations, Salt: salt,
		StoredKey: m.hash(m.hmac(salted, "Client Key")), ServerKey: m.hmac(salted, "Server Key"),
	}
}

// Matches reports whether the credential is of that password. It takes milliseconds of
// processor time, as it should.
func (c Credential) Matches(password string) bool {
	salted := SaltedPassword(c.Mechanism, password, c.Salt, c.Iterations)
	stored := c.Mechanism.hash(c.Mechanism.hmac(salted, "Client Key"))
	return subtle.ConstantTimeCompare(stored, c.StoredKey) == 1
}

// Decoy returns a credential for a user that does not exist, so that a login does not reveal which
// users exist. It is always the same for a name and secret, and no password matches it.
func Decoy(m Mechanism, secret []byte, user string) Credential {
	return Credential{
		Mechanism: m, Iterations: MinIterations, Salt: m.hmac(secret, "salt of "+user)[:20],
		StoredKey: m.hmac(secret, "no key of "+user), ServerKey: m.hmac(secret, "server key of "+user),
	}
}
