package clientfile

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	alice := Settings{TLS: true, SASL: true, Mechanism: "SCRAM-SHA-512", User: "alice", Password: `a"b;c`, Authorities: "/etc/ca.pem"}
	for name, c := range map[string]struct {
		text string
		want Settings
	}{
		"Java": {`# how to connect
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
  username="alice" \
  password="a\\"b;c";
ssl.truststore.location=/etc/ca.pem
ssl.truststore.type=PEM
acks=all
`, alice},
		"librdkafka": {"security.protocol=sasl_ssl\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=alice\nsasl.password=a\"b;c\nssl.ca.location=/etc/ca.pem\n", alice},
		"single quotes": {"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=x.PlainLoginModule required username='bob' password='x y';\nbootstrap.servers=a:1, b:2",
			Settings{Brokers: []string{"a:1", "b:2"}, SASL: true, Mechanism: "PLAIN", User: "bob", Password: "x y"}},
		"mutual TLS": {"security.protocol=SSL\nssl.keystore.location=me.pem\nssl.endpoint.identification.algorithm=\n", Settings{TLS: true, Certificates: "me.pem", AnyName: true}},
		"nothing":    {"acks=all\nsasl.jaas.config=broken", Settings{Warnings: []string{noProtocol}}},
		"key store": {"security.protocol=SSL\nssl.truststore.location=trust.jks\nssl.truststore.password=changeit\n",
			Settings{TLS: true, Authorities: "trust.jks", AuthoritiesPassword: "changeit"}},
		"token, Java": {`security.protocol=SASL_SSL
sasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url=https://id.example/token
sasl.jaas.config=x.OAuthBearerLoginModule required clientId="c" clientSecret="s" scope="kafka";`,
			Settings{TLS: true, SASL: true, Mechanism: "OAUTHBEARER", Token: Token{"https://id.example/token", "c", "s", "kafka"}}},
		"token, Java since 4.1": {`security.protocol=SASL_SSL
sasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url=https://id.example/token
sasl.oauthbearer.client.credentials.client.id=c
sasl.oauthbearer.client.credentials.client.secret=s
sasl.jaas.config=x.OAuthBearerLoginModule required;`,
			Settings{TLS: true, SASL: true, Mechanism: "OAUTHBEARER", Token: Token{"https://id.example/token", "c", "s", ""}}},
		"token, librdkafka": {`security.protocol=sasl_ssl
sasl.mechanisms=OAUTHBEARER
sasl.oauthbearer.method=oidc
sasl.oauthbearer.client.id=c
sasl.oauthbearer.client.secret=s
sasl.oauthbearer.scope=kafka
sasl.oauthbearer.token.endpoint.url=https://id.example/token`,
			Settings{TLS: true, SASL: true, Mechanism: "OAUTHBEARER", Token: Token{"https://id.example/token", "c", "s", "kafka"}}},
	} {
		got, err := Parse("client.conf", []byte(c.text))
		if err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, %v\nwant %+v", name, got, err, c.want)
		}
	}
}

func TestRefusals(t *testing.T) {
	for text, want := range map[string]string{
		"security.protocol=TLS":     "is none of",
		"security.protocol=\"SSL\"": "leave out the quotes",
		"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=M\u00a0required username=a password=b;": "no-break space",
		"security.protocol=SASL_SSL":                        "no sasl.mechanism",
		"security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI": "GSSAPI is not supported",
		"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN":  "no user",
		"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=M required username=\"a\" password=\"s3cret": "a quote is not closed",
		"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=M required username password=s3cret;":        "an option has no value",
		"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.client.secret=s3cret":                  "sasl.oauthbearer.token.endpoint.url",
	} {
		_, err := Parse("client.properties", []byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: %v; want %q", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=M required username='a\\'' password=\"\";"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if s, err := Parse("client.properties", data); err == nil && s.SASL && s.User == "" && s.Token.URL == "" {
			t.Errorf("%q logs in as nobody", data)
		}
	})
}

func TestFilesThatJavaReads(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"secrets": `Password=a"b`, "user": "alice"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("KEY_PASSWORD", "k")
	common := strings.ReplaceAll(`bootstrap.servers=SASL_SSL://a:1, sasl_ssl://b:2
security.protocol=SASL_SSL
sasl.mechanism=PLAIN
ssl.key.password=${env:KEY_PASSWORD}
ssl.keystore.password=${other:x}
config.providers=file, env, dir
config.providers.file.class=KAFKA.FileConfigProvider
config.providers.env.class=KAFKA.EnvVarConfigProvider
config.providers.dir.class=KAFKA.DirectoryConfigProvider
sasl.jaas.config=M required `, "KAFKA", "org.apache.kafka.common.config.provider")
	parse := func(login string) (Settings, error) {
		return Parse("client.properties", []byte(common+strings.ReplaceAll(login, "DIR", filepath.ToSlash(dir))))
	}
	want := Settings{Brokers: []string{"a:1", "b:2"}, TLS: true, SASL: true, Mechanism: "PLAIN", User: "alice", Password: `a"b`, KeyPassword: "k", CertificatesPassword: "${other:x}"}
	for _, login := range []string{
		`username=\"alice\" password=\"a\\\"b\";`,
		`username\=\'alice\' password\=\'a"b\';`,
		`username="alice" password="a\"b";`,
		`username="${dir:DIR:user}" password='${file:DIR/secrets:Password}';`,
	} {
		if got, err := parse(login); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", login, got, err)
		}
	}
	if _, err := parse(`username="alice" password="${file:DIR/secrets:other}";`); err == nil || !strings.Contains(err.Error(), "the file has no other") {
		t.Errorf("a reference to nothing: %v", err)
	}
}
