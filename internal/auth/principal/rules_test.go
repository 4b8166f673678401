package principal

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"strings"
	"testing"
)

func TestRules(t *testing.T) {
	const dn = "CN=Alice,OU=Apps,O=Example,C=DE"
	for _, c := range []struct{ rules, dn, want string }{
		{"DEFAULT", dn, dn},
		{`RULE:^CN=(.*?),OU=Apps.*$/$1/`, dn, "Alice"},
		{`RULE:^CN=(.*?),OU=Apps.*$/$1/L,DEFAULT`, dn, "alice"},
		{`RULE:^CN=(.*?),OU=Apps.*$/$1/U , DEFAULT`, dn, "ALICE"},
		{`RULE:^CN=(.*?),OU=(.*?),O=(.*?),C=(.*?)$/$1@$2$3/L`, dn, "alice@appsexample"},
		{`RULE:^CN=(.*?),OU=Ops.*$/$1/,RULE:CN=([^,]*),.*/$1-app/`, dn, "Alice-app"},
		{`RULE:CN=([^,]*).*/$12/`, dn, "Alice2"},
		{`RULE:CN=([^,]*).*/\$$1\/x/`, dn, "$Alice/x"},
		{`RULE:.*\/(.*)/$1/`, "CN=a/b", "b"},
		{`RULE:CN=Alice/x/,DEFAULT`, dn, dn}, // the whole name has to match
		{`RULE:CN=Alice/x/`, dn, ""},
		{`RULE:.*//`, dn, ""},
	} {
		rules, err := ParseRules(c.rules)
		if err != nil {
			t.Errorf("%s: %v", c.rules, err)
			continue
		}
		if got, ok := rules.Name(c.dn); got != c.want || ok != (c.want != "") {
			t.Errorf("%s makes %q of %q, %t; want %q", c.rules, got, c.dn, ok, c.want)
		}
	}
	for _, text := range []string{"", " ", "default", "RULE:", "RULE:a", "RULE:a/b", "RULE:(/b/", "RULE:a/$1/", "RULE:a/$x/", "DEFAULT DEFAULT", "RULE:a/b/X", "RULE:(?=a)/b/"} {
		if _, err := ParseRules(text); err == nil {
			t.Errorf("%q is taken for rules", text)
		}
	}
}

// TestDistinguishedName has names as X500Principal.getName() of OpenJDK 21 writes them.
func TestDistinguishedName(t *testing.T) {
	email := asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 1}
	cn, ou, dc := asn1.ObjectIdentifier{2, 5, 4, 3}, asn1.ObjectIdentifier{2, 5, 4, 11}, asn1.ObjectIdentifier{0, 9, 2342, 19200300, 100, 1, 25}
	for _, c := range []struct {
		name pkix.RDNSequence
		want string
	}{
		{pkix.RDNSequence{{{Type: dc, Value: "org"}}, {{Type: ou, Value: "Apps"}}, {{Type: cn, Value: "alice"}}}, "CN=alice,OU=Apps,DC=org"},
		{pkix.RDNSequence{{{Type: cn, Value: "Müller, Ann+x"}}}, `CN=Müller\, Ann\+x`},
		{pkix.RDNSequence{{{Type: cn, Value: " a  b "}}}, `CN=\ a  b\ `},
		{pkix.RDNSequence{{{Type: cn, Value: "a"}, {Type: ou, Value: "b"}}}, "CN=a+OU=b"},
		{pkix.RDNSequence{{{Type: cn, Value: "a"}}, {{Type: email, Value: "a@b"}}}, "1.2.840.113549.1.9.1=#0c03614062,CN=a"},
		{pkix.RDNSequence{}, ""},
	} {
		der, err := asn1.Marshal(c.name)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := DistinguishedName(der); err != nil || got != c.want {
			t.Errorf("%v is %q, %v; want %q", c.name, got, err, c.want)
		}
	}
	if _, err := DistinguishedName([]byte{0x30, 3, 1}); err == nil {
		t.Error("half a name is taken")
	}
}

func FuzzRules(f *testing.F) {
	f.Add(`RULE:^CN=(.*?),OU=Apps.*$/$1/L,DEFAULT`, "CN=a,OU=Apps")
	f.Add(`RULE:\/(a)\//\$$1$12\\/U`, "/a/")
	f.Fuzz(func(t *testing.T, text, dn string) {
		rules, err := ParseRules(text)
		if err != nil {
			return
		}
		if name, ok := rules.Name(dn); ok == (name == "") && dn != "" {
			t.Errorf("%q makes %q of %q, %t", text, name, dn, ok)
		}
		if strings.TrimSpace(text) == "" {
			t.Error("nothing is taken for rules")
		}
	})
}
