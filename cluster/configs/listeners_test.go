package configs

import (
	"reflect"
	"strings"
	"testing"
)

func TestListeners(t *testing.T) {
	type listener struct{ Name, Address, Advertised, Protocol string }
	const certified = "ssl.keystore.location=a.pem "
	for _, c := range []struct {
		settings string
		want     []listener
		err      string
	}{
		{"", []listener{{"PLAINTEXT", "127.0.0.1:9092", "127.0.0.1:9092", "PLAINTEXT"}}, ""},
		{"listeners=:1,b:2 advertised.listeners=c:3", []listener{{"PLAINTEXT", ":1", "c:3", "PLAINTEXT"}, {"PLAINTEXT", "b:2", "c:3", "PLAINTEXT"}}, ""},
		{"listeners=PLAINTEXT://a:1 advertised.listeners=PLAINTEXT://b:1", []listener{{"PLAINTEXT", "a:1", "b:1", "PLAINTEXT"}}, ""},
		{certified + "listeners=a:1,Sasl_ssl://a:2 advertised.listeners=c:3", []listener{{"PLAINTEXT", "a:1", "c:3", "PLAINTEXT"}, {"SASL_SSL", "a:2", "c:3", "SASL_SSL"}}, ""},
		{certified + "listeners=in://a:1,OUT://a:2 listener.security.protocol.map=IN:PLAINTEXT,out:SSL advertised.listeners=IN://b:1,out://b:2",
			[]listener{{"IN", "a:1", "b:1", "PLAINTEXT"}, {"OUT", "a:2", "b:2", "SSL"}}, ""},
		{"listeners=IN://a:1", nil, "listener.security.protocol.map=IN:SASL_SSL"},
		{"listeners=SSL://a:1", nil, "ssl.keystore.location"},
		{certified + "listeners=a:1,SSL://a:2 advertised.listeners=PLAINTEXT://b:1", nil, "SSL://HOST:PORT"},
		{"listeners=a:1 advertised.listeners=PLAINTEXT://a:1,SSL://a:2", nil, "no such listener"},
		{"listeners=a:1 advertised.listeners=a:1,b:2", nil, "two addresses"},
		{certified + "listeners=SSL://a:1 ssl.client.auth=required", nil, "ssl.truststore.location"},
		{"listeners=SASL_PLAINTEXT://a:1 sasl.enabled.mechanisms=OAUTHBEARER", nil, "sasl.oauthbearer.jwks.endpoint.url"},
	} {
		static := map[string]string{}
		for pair := range strings.FieldsSeq(c.settings) {
			name, value, _ := strings.Cut(pair, "=")
			static[name] = value
		}
		s, err := EffectiveBroker(BrokerConfig{Static: static})
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: %v; want %q", c.settings, err, c.err)
			}
			continue
		}
		var got []listener
		for _, l := range s.ClientListeners {
			got = append(got, listener{l.Name, l.Address, l.Advertised, l.Protocol})
		}
		if err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, %v; want %+v", c.settings, got, err, c.want)
		}
	}
}

func TestSettingsOfOneListener(t *testing.T) {
	b := BrokerConfig{Static: map[string]string{
		"listeners": "SSL://a:1,SASL_SSL://a:2,PUBLIC_2://a:3", "listener.security.protocol.map": "PUBLIC_2:SSL",
		"ssl.keystore.location": "all.pem", "ssl.truststore.location": "ca.pem", "ssl.client.auth": "required",
		"listener.name.sasl_ssl.ssl.keystore.location": "login.pem", "connections.max.reauth.ms": "5",
		"listener.name.public.2.ssl.client.auth": "requested", // as environment variables have it
	}}
	s, err := EffectiveBroker(b)
	if err != nil {
		t.Fatal(err)
	}
	type security struct {
		keystore, auth string
		reauth         int64
	}
	want := []security{{"all.pem", "required", 5}, {"login.pem", "none", 5}, {"all.pem", "requested", 5}}
	for i, l := range s.ClientListeners {
		if got := (security{l.Keystore, l.ClientAuth, l.MaxReauthMillis}); got != want[i] {
			t.Errorf("%s has %+v; want %+v", l.Name, got, want[i])
		}
	}
	for name, known := range map[string]bool{
		"listener.name.x.ssl.client.auth": true, "listener.name.ssl.client.auth": false, "listener.name.x.num.partitions": false, "listener.name..ssl.client.auth": false,
	} {
		if got := Lookup(Broker, name) != nil; got != known {
			t.Errorf("%s is known: %t", name, got)
		}
	}
	var shown []string
	for _, e := range DescribeBroker(BrokerConfig{Static: map[string]string{"listener.name.x.ssl.keystore.key": "secret", "ssl.keystore.key": "secret"}}) {
		if e.Source == StaticBroker {
			shown = append(shown, e.Name)
		}
		if e.Value != nil && strings.Contains(*e.Value, "secret") || len(e.Synonyms) > 0 && strings.Contains(e.Synonyms[0].Value, "secret") {
			t.Errorf("%s shows its value", e.Name)
		}
	}
	if len(shown) != 2 {
		t.Errorf("what is set is %q", shown)
	}
}

func TestSettingsOfOneListenerCountOrAreRefused(t *testing.T) {
	with := func(name, value string) BrokerConfig {
		return BrokerConfig{Static: map[string]string{
			"listeners": "SASL_PLAINTEXT://a:1,MY-TLS://a:2", "listener.security.protocol.map": "MY-TLS:SSL",
			"ssl.keystore.location": "a.pem", "ssl.truststore.location": "ca.pem", "listener.name." + name: value,
		}}
	}
	for _, c := range []struct {
		name, value string
		counts      func([]Listener) bool
	}{
		{"sasl_plaintext.scram-sha-512.connections.max.reauth.ms", "5", func(l []Listener) bool {
			return l[0].ReauthMillis("SCRAM-SHA-512") == 5 && l[0].ReauthMillis("PLAIN") == 0
		}},
		{"sasl.plaintext.scram.sha.256.connections.max.reauth.ms", "5", func(l []Listener) bool { return l[0].ReauthMillis("SCRAM-SHA-256") == 5 }},
		{"sasl_plaintext.oauthbearer.sasl.oauthbearer.sub.claim.name", "email", func(l []Listener) bool { return l[0].TokenSubject == "email" }},
		{"my.tls.ssl.client.auth", "required", func(l []Listener) bool { return l[1].ClientAuth == "required" }},
		{"ssl.ssl.client.auth", "required", nil},
		{"sasl_plaintext.ssl.client.auth", "required", nil},
		{"sasl_plaintext.plain.sasl.enabled.mechanisms", "PLAIN", nil},
		{"sasl_plaintext.scram-sha-1.connections.max.reauth.ms", "5", nil},
		{"my-tls.connections.max.reauth.ms", "5", nil},
	} {
		b := with(c.name, c.value)
		s, err := EffectiveBroker(b)
		if unused := b.UnusedForListeners(); err != nil || (len(unused) == 1) != (c.counts == nil) || c.counts != nil && !c.counts(s.ClientListeners) {
			t.Errorf("%s: %v, %v", c.name, unused, err)
		}
	}
}
