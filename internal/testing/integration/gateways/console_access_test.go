//go:build ci || processes

package gateways_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"
)

func (v *visitor) signIn(name, password, next string) page {
	v.t.Helper()
	return v.with("Content-Type", "application/x-www-form-urlencoded").send(http.MethodPost, "/signin", "user="+name+"&password="+password+"&next="+next)
}

func (a page) leadsTo(address string) page {
	a.t.Helper()
	if got := a.want(http.StatusSeeOther).header.Get("Location"); got != address {
		a.t.Errorf("%s leads to %s, not to %s", a.request, got, address)
	}
	return a
}

func TestSigningInAndOut(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	site.user("signer")
	stranger := site.visitor()
	stranger.get("/queues?q=a").leadsTo("/signin?next=%2Fqueues%3Fq%3Da")
	stranger.post("/queue/create", "topic", "strangers").want(401)
	stranger.signIn("signer", "wrong", "/").want(401, "Sign in")
	for _, elsewhere := range []string{"//example.com", "https://example.com", `/\example.com`} {
		stranger.signIn("signer", password, elsewhere).leadsTo("/")
	}
	signIn := func() *visitor {
		cookie := stranger.signIn("signer+", password, "/queues").leadsTo("/queues").header.Get("Set-Cookie")
		if !strings.Contains(cookie, "HttpOnly") || !strings.Contains(cookie, "SameSite=Lax") {
			t.Errorf("the cookie is %s", cookie)
		}
		pair, _, _ := strings.Cut(cookie, ";")
		return stranger.with("Cookie", pair)
	}
	first, second := signIn(), signIn()
	first.get("/").want(200, "signer", "Sign out", "need permission to describe the cluster")
	first.post("/signout").leadsTo("/signin")
	first.get("/").want(303)
	second.get("/").want(200)
	site.SetPassword("signer", "another")
	second.get("/").want(303)
}

func TestGuessingIsLimited(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	stranger := site.visitor()
	began := time.Now()
	guesses := 0
	eventually(t, "a sign-in is refused", func() bool {
		if a := stranger.signIn("guessed", "wrong", "/"); a.status == http.StatusTooManyRequests {
			a.want(429, "Too many sign-ins have failed")
			return true
		}
		guesses++
		// The limit is ten at once and one more each second, so a busy machine needs more guesses to reach it.
		if took := time.Since(began); guesses > 11+int(took.Seconds()) {
			t.Fatalf("%d passwords were guessed in %v", guesses, took)
		}
		return false
	})
}

func TestPagesOfOtherOriginsGetNothing(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	b := site.browser("admin")
	for _, headers := range [][]string{{"Origin", "http://example.com"}, {"Origin", "null"}, {"Sec-Fetch-Site", "cross-site"}, {"Sec-Fetch-Site", "same-site"}} {
		b.with(headers...).post("/queue/create", "topic", "forged").want(403, "other origins")
		b.with(headers...).get("/queues").want(403)
	}
	link := b.with("Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "document")
	link.post("/queue/create", "topic", "forged").want(403)
	policy := link.get("/queue?topic=forged").want(404).header.Get("Content-Security-Policy")
	if !strings.Contains(policy, "default-src 'none'") || !strings.Contains(policy, "frame-ancestors 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("the content policy is %q", policy)
	}
}

func TestWithoutLoginUnderAPrefix(t *testing.T) {
	t.Parallel()
	n := startConsole(t, map[string]string{"console.path.prefix": "/ops/fanfold", "console.hosts": "ops.example.com,https://pasted.example.com/ops/"})
	b := n.visitor()
	b.get("/ops/fanfold/overview/health").want(200, "Publish your first job", "Node 1", "127.0.0.1:")
	b.post("/ops/fanfold/queue/create", "topic", "mail").want(200)
	for _, path := range []string{"/ops/fanfold", "/ops/fanfold/queues", "/queue?topic=mail", "/jobs?topic=mail&state=dead", "/overview/health"} {
		for _, link := range regexp.MustCompile(`(?:href|src|action|hx-get|hx-post|data-live)="([^"#][^"]*)"`).FindAllStringSubmatch(b.get(path).want(200).body, -1) {
			if !strings.HasPrefix(link[1], "/ops/fanfold/") {
				t.Errorf("%s has the link %s", path, link[1])
			}
		}
	}
	b.with("Host", "rebound.example.com").get("/queues").want(303)
	b.with("Host", "rebound.example.com").post("/queue/pause?topic=mail").want(401, "console.hosts")
	b.with("Host", "ops.example.com").get("/queues").want(200, "mail")
	b.with("Host", "pasted.example.com").get("/queues").want(200, "mail")
	if a := b.with("Origin", "http://unnamed.example.com").post("/queue/pause?topic=mail").want(403, "console.hosts"); a.header.Get("Fanfold-Error") == "" {
		t.Error("the page would not show why it is refused")
	}
	b.get("/metrics").want(200, "fanfold_partitions")
}

// An HTTP port that asks for a login keeps the console closed, although Kafka's listener is open.
func TestAnUpgradeOpensNothing(t *testing.T) {
	t.Parallel()
	b := startConsole(t, map[string]string{"listeners": "PLAINTEXT://127.0.0.1:0,IN://127.0.0.1:0", "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,IN:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms": "SCRAM-SHA-256", "http.login.required": "true"}).visitor()
	b.get("/").leadsTo("/signin?next=%2F")
	b.get("/signin").want(200, "Password", "!without signing in")
}
