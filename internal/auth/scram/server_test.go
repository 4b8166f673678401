package scram

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"
)

var testSalt = []byte("0123456789abcdef")

func credentialOf(m Mechanism, password string) Credential {
	return NewCredential(m, SaltedPassword(m, password, testSalt, MinIterations), testSalt, MinIterations)
}

// testClient is a client that may lie.
type testClient struct {
	m              Mechanism
	name, password string
	header         string
	first          string
	twice          bool // the client's nonce comes twice
}

func (c *testClient) hello() string {
	if c.header == "" {
		c.header = "n,,"
	}
	c.first = "n=" + c.name + ",r=abc"
	return c.header + c.first
}

// answer returns the last message, and the signature that the server has to give.
func (c *testClient) answer(t *testing.T, challenge []byte) (message, signature string) {
	t.Helper()
	var nonce, salt string
	var iterations int32
	if _, err := fmt.Sscanf(strings.ReplaceAll(string(challenge), ",", " "), "r=%s s=%s i=%d", &nonce, &salt, &iterations); err != nil {
		t.Fatalf("challenge %q: %v", challenge, err)
	}
	raw, err := base64.StdEncoding.DecodeString(salt)
	if err != nil {
		t.Fatal(err)
	}
	salted := SaltedPassword(c.m, c.password, raw, iterations)
	key := c.m.hmac(salted, "Client Key")
	if c.twice {
		nonce = "abc" + nonce
	}
	bare := "c=" + base64.StdEncoding.EncodeToString([]byte(c.header)) + ",r=" + nonce
	signed := c.first + "," + string(challenge) + "," + bare
	for i, b := range c.m.hmac(c.m.hash(key), signed) {
		key[i] ^= b
	}
	return bare + ",p=" + base64.StdEncoding.EncodeToString(key),
		"v=" + base64.StdEncoding.EncodeToString(c.m.hmac(c.m.hmac(salted, "Server Key"), signed))
}

func TestLogin(t *testing.T) {
	for _, m := range Mechanisms {
		for _, c := range []struct{ encoded, user, header, password string }{
			{"alice", "alice", "", "secret"},
			{"a=2Cb=3Dc", "a,b=c", "", "secret"},
			{"ä ö", "ä ö", "y,,", "secret"},
			{"alice", "alice", "n,a=alice,", "secret"},
			{"alice", "alice", "", "wrong"},
		} {
			var asked string
			s := NewServer(m, func(user string) Credential { asked = user; return credentialOf(m, "secret") })
			client := &testClient{m: m, name: c.encoded, header: c.header, password: c.password}
			challenge, done, err := s.Step([]byte(client.hello()))
			if err != nil || done || asked != c.user {
				t.Fatalf("%s %q: asked for %q, done %t, %v", m, c.encoded, asked, done, err)
			}
			message, signature := client.answer(t, challenge)
			got, done, err := s.Step([]byte(message))
			if c.password == "wrong" {
				if !errors.Is(err, ErrRefused) || done || got != nil {
					t.Errorf("%s, wrong password: %q, done %t, %v", m, got, done, err)
				}
				continue
			}
			if err != nil || !done || string(got) != signature || s.User() != c.user {
				t.Errorf("%s %q: %q, done %t, %v; want %q", m, c.encoded, got, done, err, signature)
			}
			if _, done, err := s.Step([]byte(message)); err == nil || done {
				t.Errorf("%s: a third message is taken", m)
			}
		}
	}
}

// TestOldLibrdkafka sends its own nonce twice, as librdkafka 0.9 to 2.6.0 does.
func TestOldLibrdkafka(t *testing.T) {
	s := NewServer(SHA512, func(string) Credential { return credentialOf(SHA512, "secret") })
	client := &testClient{m: SHA512, name: "alice", password: "secret", twice: true}
	challenge, _, err := s.Step([]byte(client.hello()))
	if err != nil {
		t.Fatal(err)
	}
	message, _ := client.answer(t, challenge)
	if _, done, err := s.Step([]byte(message)); err != nil || !done {
		t.Errorf("it is refused: %v", err)
	}
}

// TestExampleOfTheRFC has the messages of RFC 7677, but for the server's nonce.
func TestExampleOfTheRFC(t *testing.T) {
	salt, _ := base64.StdEncoding.DecodeString("W22ZaJ0SNY7soEsUEjb6gQ==")
	s := NewServer(SHA256, func(string) Credential {
		return NewCredential(SHA256, SaltedPassword(SHA256, "pencil", salt, 4096), salt, 4096)
	})
	if _, _, err := s.Step([]byte("n,,n=user,r=rOprNGfwEbeRWgbNEkqO")); err != nil {
		t.Fatal(err)
	}
	s.nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
	s.first = "n=user,r=rOprNGfwEbeRWgbNEkqO,r=" + s.nonce + ",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
	got, done, err := s.Step([]byte("c=biws,r=" + s.nonce + ",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
	if want := "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="; err != nil || !done || string(got) != want {
		t.Errorf("%q, done %t, %v; want %q", got, done, err, want)
	}
}

// TestAlteredMessages changes one thing of a correct login at a time.
func TestAlteredMessages(t *testing.T) {
	for _, first := range []string{
		"", ",", ",,", ",,n=alice,r=abc", "n", "n,,", "x,,n=alice,r=abc", "p=tls-unique,,n=alice,r=abc", "n,,n=,r=abc",
		"n,,n=alice", "n,,n=alice,r=", "n,,r=abc,n=alice", "n,,m=x,n=alice,r=abc", "n,,n=a=2cb,r=abc", "n,,n=a=,r=abc", "n,a=bob,n=alice,r=abc",
		"n,,n=alice,r=" + strings.Repeat("x", maxNonce+1),
	} {
		s := NewServer(SHA256, func(string) Credential { return credentialOf(SHA256, "secret") })
		if got, _, err := s.Step([]byte(first)); err == nil {
			t.Errorf("first message %q: answered with %q", first, got)
		}
	}
	alter := func(old, with string) func(string) string {
		return func(message string) string { return strings.Replace(message, old, with, 1) }
	}
	for name, change := range map[string]func(string) string{
		"nonce":     alter("r=abc", "r=abd"),
		"header":    alter("c=biws", "c=eSws"),
		"no header": alter("c=biws,", ""),
		"no proof":  alter(",p=", ",q="),
		"long proof": func(m string) string {
			return m[:strings.Index(m, ",p=")+3] + base64.StdEncoding.EncodeToString(make([]byte, 65))
		},
		"short proof": func(m string) string { return m[:strings.Index(m, ",p=")+3] },
		"zero proof": func(m string) string {
			return m[:strings.Index(m, ",p=")+3] + base64.StdEncoding.EncodeToString(make([]byte, 32))
		},
		"no message":   func(string) string { return "" },
		"an extension": alter(",p=", ",x=y,p="),
	} {
		s := NewServer(SHA256, func(string) Credential { return credentialOf(SHA256, "secret") })
		client := &testClient{m: SHA256, name: "alice", password: "secret"}
		challenge, _, err := s.Step([]byte(client.hello()))
		if err != nil {
			t.Fatal(err)
		}
		message, _ := client.answer(t, challenge)
		if _, done, err := s.Step([]byte(change(message))); err == nil || done {
			t.Errorf("%s: the login succeeds", name)
		}
	}
}

func TestDecoy(t *testing.T) {
	secret := []byte("of the cluster")
	one, again := Decoy(SHA512, secret, "nobody"), Decoy(SHA512, secret, "nobody")
	if err := one.Check(); err != nil {
		t.Error(err)
	}
	if !bytes.Equal(one.Salt, again.Salt) {
		t.Error("a user that does not exist gets another salt at the second try")
	}
	if bytes.Equal(one.Salt, Decoy(SHA512, secret, "somebody").Salt) || bytes.Equal(one.Salt, Decoy(SHA512, []byte("x"), "nobody").Salt) {
		t.Error("salts do not depend on user and secret")
	}
}

func TestCredentialsAreNotPrinted(t *testing.T) {
	c := credentialOf(SHA256, "secret")
	for _, format := range []string{"%v", "%+v", "%#v", "%s"} {
		for _, value := range []any{c, &c, []Credential{c}, struct{ C Credential }{c}} {
			if got := fmt.Sprintf(format, value); strings.Contains(got, fmt.Sprint(c.StoredKey[0], c.StoredKey[1])) || strings.Contains(got, fmt.Sprintf("%#x, %#x", c.StoredKey[0], c.StoredKey[1])) {
				t.Errorf("%s shows the key: %s", format, got)
			}
		}
	}
	if !c.Matches("secret") || c.Matches("Secret") || c.Matches("") {
		t.Error("a credential matches another password than its own")
	}
}

// FuzzServer feeds a login with two messages.
func FuzzServer(f *testing.F) {
	f.Add("n,,n=alice,r=abc", "c=biws,r=abc,p=")
	f.Add(",", "c=biws,r=,p="+base64.StdEncoding.EncodeToString(make([]byte, 65)))
	f.Add("n,a=a=2C,n=a=2C,r=abc,x=y", "c=,r=,x=,p=AAAA")
	stored := credentialOf(SHA256, "secret")
	f.Fuzz(func(t *testing.T, first, last string) {
		s := NewServer(SHA256, func(string) Credential { return stored })
		if _, done, err := s.Step([]byte(first)); done || err == nil && s.User() == "" {
			t.Errorf("%q: done %t, user %q", first, done, s.User())
		}
		if _, done, err := s.Step([]byte(last)); done || err == nil {
			t.Errorf("%q, %q: logged in without the password", first, last)
		}
	})
}
