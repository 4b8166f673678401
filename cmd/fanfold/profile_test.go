//go:build ci || processes

package main

import (
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
)

// brokerWith starts a fake broker with a topic.
func brokerWith(t *testing.T, topic string) (address string) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topic))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	return cluster.ListenAddrs()[0]
}

func TestProfiles(t *testing.T) {
	t.Parallel()
	first, second := brokerWith(t, "orders"), brokerWith(t, "clicks")
	file := filepath.Join(t.TempDir(), "new", "profiles.toml")
	with := func(args ...string) []string { return append(args, "--profile-file", file) }
	topics := func(want string, args ...string) {
		t.Helper()
		out := succeed(t, "", with(append([]string{"topic", "list"}, args...)...)...)
		if strings.Contains(out, "orders") != (want == "orders") || strings.Contains(out, "clicks") != (want == "clicks") {
			t.Errorf("topic list %q: want %s in:\n%s", args, want, out)
		}
	}
	want(t, succeed(t, "", with("profile", "create", "Main", "--brokers", first)...), "created profile main, which is the current one")
	want(t, succeed(t, "", with("profile", "create", "other", "--brokers", second)...), "fanfold profile use other")
	topics("orders")
	topics("clicks", "--profile", "other")
	topics("clicks", "--brokers", second)
	topics("orders", "--profile", "other", "--brokers", first)
	succeed(t, "", with("profile", "use", "other")...)
	topics("clicks")

	fail(t, exitFailed, "--replace", "", with("profile", "create", "other", "--brokers", first)...)
	succeed(t, "", with("profile", "create", "other", "--brokers", first, "--replace")...)
	topics("orders")
	fail(t, exitUsage, "did you mean other?", "", with("topic", "list", "--profile", "othr")...)
	fail(t, exitUsage, "fanfold profile create elsewhere", "", with("profile", "use", "elsewhere")...)
	fail(t, exitUsage, "there is no file", "", with("profile", "create", "x", "--tls-ca", filepath.Join(t.TempDir(), "ca.crt"))...)
	want(t, succeed(t, "", "__complete", "profile", "--profile-file", file, "use", ""), "main\n", "other\n")

	// The password is in the file, and nowhere else.
	succeed(t, "s3cret\n", with("profile", "create", "secured", "--brokers", first, "--user", "alice", "--save-password")...)
	shown := succeed(t, "", with("profile", "show", "secured")...) + succeed(t, "", with("profile", "show", "secured", "-o", "json")...) + succeed(t, "", with("profile", "list")...)
	if want(t, shown, "alice", "saved in "+file); strings.Contains(shown, "s3cret") {
		t.Errorf("the password is shown:\n%s", shown)
	}
	text, err := os.ReadFile(file)
	if want(t, string(text), "s3cret"); err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(file); err != nil || runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
		t.Errorf("its mode is %v, %v", info.Mode(), err)
	}
	succeed(t, "", with("profile", "rm", "other", "secured")...)
	left := decode[[]shownProfile](t, succeed(t, "", with("profile", "list", "-o", "json")...))
	if len(left) != 1 || left[0].Name != "main" || left[0].Current {
		t.Errorf("left are %+v", left)
	}
	fail(t, exitUsage, "no current profile", "", with("profile", "show")...)
}

// What flags say wins over a profile, and what belongs together stays together.
func TestFlagsWinOverProfile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "profiles.toml")
	writeFile(t, file, `current = "a"
[a]
brokers = "a:1, a:2"
user = "alice"
password = "hers"
tls-ca = "a.crt"
tls-cert = "a.pem"
tls-key = "a.key"
[b]
client-config = "b.properties"
`)
	for flags, want := range map[string][]string{ // brokers, user, CA, certificate, key, client's settings
		"":                                  {"a:1 a:2", "alice", "a.crt", "a.pem", "a.key", ""},
		"--profile none":                    {"localhost:9092", "", "", "", "", ""},
		"--brokers c:1":                     {"c:1", "", "", "", "", ""},
		"--client-config c.properties":      {"localhost:9092", "", "", "", "", "c.properties"},
		"--profile b":                       {"localhost:9092", "", "", "", "", "b.properties"},
		"--profile A --brokers c:1":         {"c:1", "alice", "a.crt", "a.pem", "a.key", ""},
		"--user bob --tls-cert b.pem":       {"a:1 a:2", "bob", "a.crt", "b.pem", "", ""},
		"--profile a --tls-ca= --tls-key k": {"a:1 a:2", "alice", "", "a.pem", "k", ""},
	} {
		a := newApp(strings.NewReader(""), io.Discard, io.Discard)
		root := newRoot(a)
		if err := root.ParseFlags(append(strings.Fields(flags), "--profile-file", file)); err != nil {
			t.Fatal(err)
		}
		if err := a.useProfile(); err != nil {
			t.Errorf("%s: %v", flags, err)
		}
		f := a.securityFlags
		if got := []string{strings.Join(a.brokers, " "), f.user, f.authorities, f.cert, f.key, f.file}; !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", flags, got, want)
		}
		if password, err := a.password("bob"); err == nil {
			t.Errorf("%s: bob's password is %q", flags, password)
		}
	}
}
