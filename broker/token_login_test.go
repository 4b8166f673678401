//go:build ci

package broker

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/fanfold/fanfold/cluster/configs"
)

// tokenPart is a part of a token.
func tokenPart(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	must(t, err)
	return base64.RawURLEncoding.EncodeToString(b)
}

func TestTokenLogin(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	encode := base64.RawURLEncoding.EncodeToString
	keys, err := json.Marshal(map[string]any{"keys": []any{map[string]string{"kty": "RSA", "kid": "k", "n": encode(key.N.Bytes()), "e": "AQAB"}}})
	must(t, err)
	file := filepath.Join(t.TempDir(), "keys.json")
	must(t, os.WriteFile(file, keys, 0o600))
	s, _ := secureServer(t, newTestNode(t), configs.Listener{
		Protocol: configs.SASLPlaintext, Mechanisms: []string{"OAUTHBEARER"}, MaxReauthMillis: 3_600_000,
		TokenKeys: "file://" + file, TokenKeysRefreshMillis: 60_000, TokenIssuer: "https://id.example", TokenAudiences: []string{"kafka"},
		TokenSkewSeconds: 30,
	})
	text := func(algorithm string, life time.Duration) string {
		now := time.Now()
		return tokenPart(t, map[string]string{"alg": algorithm, "kid": "k"}) + "." + tokenPart(t, map[string]any{
			"iss": "https://id.example", "aud": "kafka", "sub": "alice", "iat": now.Unix(), "exp": now.Add(life).Unix(),
		})
	}
	signed := func(life time.Duration) string {
		text := text("RS256", life)
		digest := sha256.Sum256([]byte(text))
		signature, err := rsa.SignPKCS1v15(nil, key, crypto.SHA256, digest[:])
		must(t, err)
		return text + "." + encode(signature)
	}
	var lifetime int64
	eventually(t, "the provider's keys are there", func() bool {
		c := dial(t, s)
		c.handshake("OAUTHBEARER")
		resp := c.token("n,,\x01auth=Bearer " + signed(time.Minute) + "\x01\x01")
		lifetime = resp.SessionLifetimeMillis
		return resp.ErrorCode == 0 && len(resp.SASLAuthBytes) == 0
	})
	if lifetime < 80_000 || lifetime > 90_000 {
		t.Errorf("the login lasts %d ms; its token a minute, and clocks may differ by 30 s", lifetime)
	}
	c := dial(t, s)
	wantCode(t, "a good token", c.login(oauth.Auth{Token: signed(time.Hour)}.AsMechanism()).ErrorCode, nil)
	c.wantIn()

	public, err := x509.MarshalPKIXPublicKey(key.Public())
	must(t, err)
	m := hmac.New(sha256.New, public)
	forged := text("HS256", time.Hour)
	m.Write([]byte(forged))
	for name, token := range map[string]string{
		"signed with the public key": forged + "." + encode(m.Sum(nil)), "unsigned": text("none", time.Hour) + ".", "expired": signed(-time.Hour), "nothing": "x",
	} {
		c := dial(t, s)
		c.handshake("OAUTHBEARER")
		resp := c.token("n,,\x01auth=Bearer " + token + "\x01\x01")
		if resp.ErrorCode != 0 || string(resp.SASLAuthBytes) != `{"status":"invalid_token"}` {
			t.Errorf("%s: answered %d and %q", name, resp.ErrorCode, resp.SASLAuthBytes)
		}
		wantCode(t, name, c.token("\x01").ErrorCode, kerr.SaslAuthenticationFailed)
		c.closed()
	}
	c = dial(t, s)
	c.handshake("OAUTHBEARER")
	c.token("n,a=bob,\x01auth=Bearer " + signed(time.Hour) + "\x01\x01")
	wantCode(t, "as somebody else", c.token("\x01").ErrorCode, kerr.SaslAuthenticationFailed)
}
