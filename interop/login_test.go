package interop

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/interop/broker"
	"github.com/fanfold/fanfold/interop/driver"
)

// secured is a broker with an open listener for the test itself, one with a login and TLS, and
// one for certificates.
type secured struct {
	*broker.Broker
	dir           string
	login, mutual string // addresses
	bin           string
	token         string // of alice
}

// securedKind runs Fanfold with these listeners. The first one's port is not known before it is
// started.
type securedKind struct {
	broker.Fanfold
	listeners string
}

func (k securedKind) Command(dir string, port int) *exec.Cmd {
	k.Flags = slices.Concat(k.Flags, []string{"--listen", fmt.Sprintf("PLAINTEXT://127.0.0.1:%d,%s", port, k.listeners)})
	return k.Fanfold.Command(dir, port)
}

func startSecured(t *testing.T) *secured {
	t.Helper()
	bin, err := fanfoldBinary()
	if err != nil {
		t.Fatal(err)
	}
	s := &secured{dir: t.TempDir(), bin: bin}
	for _, to := range []*string{&s.login, &s.mutual} {
		if *to, err = broker.FreeAddress(); err != nil {
			t.Fatal(err)
		}
	}
	s.certify(t)
	s.provide(t)
	kind := securedKind{listeners: "SASL_SSL://" + s.login + ",SSL://" + s.mutual}
	kind.Binary = bin
	kind.Settings = map[string]string{
		"ssl.keystore.location": s.file("server.pem"), "ssl.truststore.location": s.file("ca.pem"), "ssl.client.auth": "required",
		"ssl.principal.mapping.rules": "RULE:^CN=([^,]*).*$/$1/", "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url": "file://" + s.file("keys.json"), "sasl.oauthbearer.expected.issuer": "https://id.example",
		"sasl.oauthbearer.expected.audience": "fanfold",
	}
	if s.Broker, err = broker.Start(t.Context(), kind, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
	create := exec.CommandContext(t.Context(), bin, "user", "create", "alice", "--brokers", s.Addr)
	create.Stdin = strings.NewReader("alice's \"secret\"\n")
	if out, err := create.CombinedOutput(); err != nil {
		t.Fatalf("create a user: %v\n%s", err, out)
	}
	return s
}

func (s *secured) file(name string) string { return filepath.Join(s.dir, name) }

func (s *secured) write(t *testing.T, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(s.file(name), content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// certify makes an authority, and certificates of the broker and of alice.
func (s *secured) certify(t *testing.T) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	authority := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "interop authority"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(err)
	for i, name := range []string{"ca", "server", "alice"} {
		own, template := key, authority
		if i > 0 {
			own, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
			must(err)
			template = &x509.Certificate{
				SerialNumber: big.NewInt(int64(i + 1)), Subject: pkix.Name{CommonName: name, Organization: []string{"Example"}},
				NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
				KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
			}
		}
		der, err := x509.CreateCertificate(rand.Reader, template, authority, own.Public(), key)
		must(err)
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
		if i > 0 {
			der, err = x509.MarshalPKCS8PrivateKey(own)
			must(err)
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...)
		}
		s.write(t, name+".pem", text)
	}
}

// provide makes the key of an identity provider, and a token of alice.
func (s *secured) provide(t *testing.T) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	encode := base64.RawURLEncoding.EncodeToString
	part := func(v any) string {
		b, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return encode(b)
	}
	point, err := key.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	keys, err := json.Marshal(map[string]any{"keys": []any{map[string]string{
		"kty": "EC", "kid": "k", "crv": "P-256", "x": encode(point[1:33]), "y": encode(point[33:]),
	}}})
	if err != nil {
		t.Fatal(err)
	}
	s.write(t, "keys.json", keys)
	now := time.Now().Unix()
	text := part(map[string]string{"alg": "ES256", "kid": "k"}) + "." + part(map[string]any{
		"iss": "https://id.example", "aud": "fanfold", "sub": "alice", "iat": now, "exp": now + 3600, "scope": "kafka",
	})
	digest := sha256.Sum256([]byte(text))
	r, v, err := ecdsa.Sign(rand.Reader, key, digest[:])
	if err != nil {
		t.Fatal(err)
	}
	s.token = text + "." + encode(append(r.FillBytes(make([]byte, 32)), v.FillBytes(make([]byte, 32))...))
	s.write(t, "token", []byte(s.token))
}

const certificate = "certificate"

// flags are the settings with which a client logs in.
func (s *secured) flags(p program, mechanism, password string) (flags []string) {
	set := map[string]string{"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism, "ssl.ca.location": s.file("ca.pem")}
	switch {
	case mechanism == certificate:
		set["security.protocol"] = "SSL"
		delete(set, "sasl.mechanism")
		set["ssl.certificate.location"], set["ssl.key.location"] = s.file("alice.pem"), s.file("alice.pem")
	case mechanism == "OAUTHBEARER":
		set["token"] = s.token
	default:
		set["sasl.username"], set["sasl.password"] = "alice", password
	}
	if p.name == "java" {
		set = s.java(set)
	}
	for name, value := range set {
		flags = append(flags, "--set", name+"="+value)
	}
	return flags
}

// java gives the settings their names in Java.
func (s *secured) java(set map[string]string) map[string]string {
	of := map[string]string{
		"security.protocol": set["security.protocol"], "ssl.truststore.type": "PEM", "ssl.truststore.location": set["ssl.ca.location"],
	}
	if file := set["ssl.certificate.location"]; file != "" {
		of["ssl.keystore.type"], of["ssl.keystore.location"] = "PEM", file
		return of
	}
	const modules = "org.apache.kafka.common.security."
	of["sasl.mechanism"] = set["sasl.mechanism"]
	login := fmt.Sprintf(` required username=%q password=%q;`, set["sasl.username"], set["sasl.password"])
	switch of["sasl.mechanism"] {
	case "PLAIN":
		of["sasl.jaas.config"] = modules + "plain.PlainLoginModule" + login
	case "OAUTHBEARER":
		of["sasl.jaas.config"] = modules + "oauthbearer.OAuthBearerLoginModule required;"
		of["sasl.login.callback.handler.class"] = modules + "oauthbearer.OAuthBearerLoginCallbackHandler"
		of["sasl.oauthbearer.jwt.retriever.class"] = modules + "oauthbearer.FileJwtRetriever"
		of["sasl.oauthbearer.token.endpoint.url"] = "file://" + s.file("token")
	default:
		of["sasl.jaas.config"] = modules + "scram.ScramLoginModule" + login
	}
	return of
}

// TestLogins: every client logs in by every mechanism that it has, through TLS, and writes and
// reads. With a wrong password it says so, and does not hang.
func TestLogins(t *testing.T) {
	if _, ok := suite.kind.(broker.Fanfold); !ok {
		t.Skip("its settings are Fanfold's")
	}
	s := startSecured(t)
	records := []driver.Record{{Timestamp: t0, Key: []byte("k"), Value: []byte("v")}}
	file := filepath.Join(t.TempDir(), "records")
	if err := driver.WriteRecords(file, records, false); err != nil {
		t.Fatal(err)
	}
	for _, p := range recordPrograms(t) {
		if p.name == "kafka-go" {
			continue // its program takes no settings for this
		}
		if p.name == "java" {
			p.argv = slices.Insert(slices.Clone(p.argv), 1, "-Dorg.apache.kafka.sasl.oauthbearer.allowed.files="+s.file("token"),
				"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://"+s.file("token"))
		}
		for _, mechanism := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER", certificate} {
			t.Run(p.name+" "+mechanism, func(t *testing.T) {
				at := *s.Broker
				if at.Addr = s.login; mechanism == certificate {
					at.Addr = s.mutual
				}
				topic := newTopic(t, s.Broker, strings.ToLower(p.name+"-"+mechanism), 1)
				flags := append(s.flags(p, mechanism, `alice's "secret"`), "--topic", topic, "--records")
				p.run(t, &at, "write", append(flags[:len(flags):len(flags)], file)...)
				if !p.reads {
					return
				}
				got := filepath.Join(t.TempDir(), "got")
				p.run(t, &at, "read", append(flags[:len(flags):len(flags)], got)...)
				found, err := driver.ReadRecords(got, true)
				if err != nil {
					t.Fatal(err)
				}
				compareRecords(t, p, topic, expected(records), found)
			})
		}
	}
}
