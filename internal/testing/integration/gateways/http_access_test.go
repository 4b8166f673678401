//go:build ci || processes

package gateways_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/certtest"
)

// apiNode is a node with a client of its HTTP API.
type apiNode struct {
	*testNode
	transport *http.Transport
}

func startAPI(t *testing.T, static map[string]string, change func(*server.Config)) *apiNode {
	t.Helper()
	b := &apiNode{startNode(t, static, change), &http.Transport{}}
	t.Cleanup(func() { b.transport.CloseIdleConnections() })
	return b
}

// call sends a request with headers, given as names and values.
func (b *apiNode) call(request, body string, headers ...string) (status int, a answer) {
	b.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	resp, err := b.transport.RoundTrip(newRequest(b.t, method, b.url+path, body, headers...))
	must(b.t, err)
	defer resp.Body.Close()
	if problem := resp.Header.Get("Content-Type") == "application/problem+json"; problem != (resp.StatusCode >= 400) {
		b.t.Errorf("%s: status %d with %s", request, resp.StatusCode, resp.Header.Get("Content-Type"))
	}
	must(b.t, json.NewDecoder(resp.Body).Decode(&a))
	return resp.StatusCode, a
}

func (b *apiNode) want(request, body string, status int, headers ...string) answer {
	b.t.Helper()
	got, a := b.call(request, body, headers...)
	if got != status {
		b.t.Errorf("%s with %q: status %d, %q; want %d", request, headers, got, a.Detail, status)
	}
	return a
}

func basic(user, password string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))}
}

// requestAboutJob returns a request of the route for a new job, which is dead if the route needs that.
func (b *apiNode) requestAboutJob(route string, root []string) string {
	b.want("POST /v1/queues/q/purge", "", http.StatusOK, root...)
	name := b.want("POST /v1/topics/q/messages", "a job", http.StatusOK, root...).Job
	switch request := strings.Replace(route, "{job}", name, 1); {
	case strings.HasSuffix(route, "/reschedule"):
		return request + "?delay=1h"
	case strings.HasSuffix(route, "/retry"), strings.HasPrefix(route, "DELETE"):
		taken := b.want("POST /v1/queues/q/take?wait=30s", "", http.StatusOK, root...).Messages[0]
		b.want("POST /v1/queues/q/reject", fmt.Sprintf(`{"receipts":[%q]}`, taken.Receipt), http.StatusOK, root...)
		fallthrough
	default:
		return request
	}
}

func TestRoutesAndPrincipals(t *testing.T) {
	b := startAPI(t, with(withACLs, "super.users", "User:root"), nil)
	users := []string{"stranger", "neighbour", "publisher", "worker", "viewer", "keeper", "root"}
	for _, user := range users {
		b.SetPassword(user, "pw")
	}
	b.Allow("neighbour", acl.All, acl.Topic, "other")
	b.Allow("neighbour", acl.All, acl.Group, "other")
	b.Allow("publisher", acl.Write, acl.Topic, "q")
	b.Allow("worker", acl.Read, acl.Topic, "q")
	b.Allow("worker", acl.Read, acl.Group, "q")
	b.Allow("viewer", acl.Describe, acl.Topic, "q", "dlq.q")
	b.Allow("viewer", acl.Describe, acl.Group, "q", "dlq.q")
	b.Allow("viewer", acl.DescribeConfigs, acl.Group, "q", "dlq.q")
	b.Allow("keeper", acl.All, acl.Topic, "q", "dlq.q")
	b.Allow("keeper", acl.All, acl.Group, "q", "dlq.q")
	root := basic("root", "pw")

	const workers, keepers, writers = "worker keeper root", "keeper root", "publisher keeper root"
	allowed := map[string]string{ // by route: who may use it
		"GET /v1/openapi.json":             strings.Join(users, " "),
		"GET /v1/queues":                   strings.Join(users, " "),
		"PUT /v1/queues/{name}":            workers, // it exists, and the call names no setting
		"GET /v1/queues/{name}":            "viewer keeper root",
		"DELETE /v1/queues/{name}":         keepers,
		"POST /v1/queues/{name}/take":      workers,
		"POST /v1/queues/{name}/ack":       workers,
		"POST /v1/queues/{name}/nack":      workers,
		"POST /v1/queues/{name}/snooze":    workers,
		"POST /v1/queues/{name}/reject":    workers,
		"POST /v1/queues/{name}/extend":    workers,
		"POST /v1/queues/{name}/abandon":   workers,
		"GET /v1/queues/{name}/messages":   workers,
		"POST /v1/queues/{name}/purge":     keepers,
		"POST /v1/queues/{name}/redrive":   keepers,
		"POST /v1/queues/{name}/retry-now": keepers,

		"GET /v1/queues/{name}/jobs":     workers,
		"POST /v1/queues/{name}/ended":   workers,
		"GET /v1/jobs/{job}":             workers,
		"DELETE /v1/jobs/{job}":          keepers,
		"POST /v1/jobs/{job}/cancel":     keepers,
		"POST /v1/jobs/{job}/run":        keepers,
		"POST /v1/jobs/{job}/reschedule": keepers,
		"POST /v1/jobs/{job}/retry":      keepers,

		"GET /v1/schedules":                strings.Join(users, " "),
		"GET /v1/schedules/{name}":         "worker viewer " + writers,
		"PUT /v1/schedules/{name}":         writers,
		"DELETE /v1/schedules/{name}":      writers,
		"POST /v1/schedules/{name}/pause":  writers,
		"POST /v1/schedules/{name}/resume": writers,
		"POST /v1/schedules/{name}/reset":  writers,
		"POST /v1/schedules/{name}/run":    writers,

		"POST /v1/schedules/{name}/take-over": writers,

		"POST /v1/topics/{name}/messages":                       "publisher keeper root",
		"POST /v1/topics/{name}/batch":                          "publisher keeper root",
		"GET /v1/topics/{name}/partitions/{partition}/messages": workers,
	}
	for _, route := range documentedRoutes(t) {
		may, listed := allowed[route]
		if !listed {
			t.Errorf("%s is missing in the matrix", route)
		}
		request := strings.NewReplacer("{name}", "q", "{partition}", "0", "{job}", "q:0:0").Replace(route)
		b.want(request, "", http.StatusUnauthorized)
		b.want(request, "", http.StatusForbidden, append([]string{"Origin", "https://example.com"}, root...)...)
		body, ready := "", false
		for _, user := range users {
			if !ready { // a job is ready, and another one is taken
				b.call("PUT /v1/queues/q", "", root...)
				b.want("POST /v1/topics/q/batch", `{"messages":[{},{}]}`, http.StatusOK, root...)
				taken := b.want("POST /v1/queues/q/take", "", http.StatusOK, root...).Messages[0]
				switch verb := request[strings.LastIndex(request, "/")+1:]; verb {
				case "abandon":
					body = `{"take":"id"}`
				case "ack", "nack", "reject", "extend":
					body = fmt.Sprintf(`{"receipts":[%q]}`, taken.Receipt)
				case "snooze":
					body = fmt.Sprintf(`{"receipts":[%q],"delay":"1m"}`, taken.Receipt)
				case "ended":
					body = `{"jobs":["q:0:0"]}`
				case "batch":
					body = `{"messages":[{}]}`
				}
			}
			want := http.StatusForbidden
			if slices.Contains(strings.Fields(may), user) {
				want = http.StatusOK
			}
			if !ready && strings.Contains(route, "{job}") {
				request = b.requestAboutJob(route, root)
			}
			if strings.Contains(route, "/schedules/") {
				const schedule = `{"topic":"q","cron":"@yearly"}`
				b.call("PUT /v1/schedules/q", schedule, root...)
				if strings.HasPrefix(route, "PUT") {
					body = schedule
				}
			}
			a := b.want(request, body, want, basic(user, "pw")...)
			if sees := slices.Contains([]string{"worker", "viewer", "keeper", "root"}, user); route == "GET /v1/queues" && sees != (len(a.Queues) > 0) {
				t.Errorf("%s sees the queues %+v", user, a.Queues)
			}
			ready = want != http.StatusOK || strings.HasPrefix(route, "GET")
		}
	}

	b.call("PUT /v1/queues/q", "", root...)
	b.want("PUT /v1/queues/q", `{"max_deliveries":9}`, http.StatusForbidden, basic("worker", "pw")...)
	b.want("DELETE /v1/queues/q", "", http.StatusOK, root...)
	b.want("PUT /v1/queues/q", "", http.StatusForbidden, basic("worker", "pw")...)
	b.want("PUT /v1/queues/q", "", http.StatusCreated, root...)

	b.want("POST /v1/queues/missing/take", "", http.StatusForbidden, basic("worker", "pw")...) // not 404, which would tell what exists
	b.want("GET /v1/openapi.json", "", http.StatusUnauthorized, basic("worker", "wrong")...)
	b.SetPassword("worker", "new")
	b.want("GET /v1/openapi.json", "", http.StatusUnauthorized, basic("worker", "pw")...)

	b.Propose(&cluster.AlterQuotas{Changes: []cluster.QuotaChange{{Of: quota.Entity{User: quota.One("publisher")}, Kind: quota.ProducerBytes, Value: 1000}}})
	b.want("POST /v1/topics/q/messages", strings.Repeat("x", 100_000), http.StatusOK, basic("publisher", "pw")...)
	b.want("POST /v1/topics/q/messages", "x", http.StatusTooManyRequests, basic("publisher", "pw")...)

	log, err := os.ReadFile(b.audit)
	must(t, err)
	for _, want := range [][]string{{"refused", "User:stranger", "topic q"}, {"change", "User:keeper", "purge"}, {"failed", "User:worker"}} {
		if !slices.ContainsFunc(strings.Split(string(log), "\n"), func(line string) bool {
			return !slices.ContainsFunc(append(want, `"HTTP"`, "127.0.0.1"), func(part string) bool { return !strings.Contains(line, part) })
		}) {
			t.Errorf("the audit log has no line with %q", want)
		}
	}
}

func TestRefusedDeleteLeavesTheQueue(t *testing.T) {
	b := startAPI(t, with(withACLs, "super.users", "User:root"), nil)
	b.SetPassword("root", "pw")
	b.SetPassword("ada", "pw")
	root, ada := basic("root", "pw"), basic("ada", "pw")
	b.want("PUT /v1/queues/q", `{"configs":{"fanfold.paused":"true"}}`, http.StatusCreated, root...)
	b.Allow("ada", acl.Describe, acl.Topic, "q", "dlq.q")
	b.Allow("ada", acl.Describe, acl.Group, "q", "dlq.q")
	if all := b.want("GET /v1/queues", "", http.StatusOK, ada...).Queues; len(all) != 2 || !all[1].Paused {
		t.Errorf("without the right to see configs, the list is %+v", all)
	}
	b.Allow("ada", acl.DescribeConfigs, acl.Group, "q", "dlq.q")
	for _, missing := range []struct {
		op   acl.Operation
		kind acl.ResourceType
		name string
	}{
		{acl.Delete, acl.Group, "q"}, {acl.Delete, acl.Group, "dlq.q"}, {acl.AlterConfigs, acl.Group, "q"},
		{acl.AlterConfigs, acl.Group, "dlq.q"}, {acl.Delete, acl.Topic, "q"}, {acl.Delete, acl.Topic, "dlq.q"},
	} {
		b.want("DELETE /v1/queues/q?topics=true", "", http.StatusForbidden, ada...)
		if all := b.want("GET /v1/queues", "", http.StatusOK, root...).Queues; len(all) != 2 || !all[1].Paused {
			t.Fatalf("without %v, a refused delete has left %+v", missing, all)
		}
		b.Allow("ada", missing.op, missing.kind, missing.name)
	}
	b.want("DELETE /v1/queues/q?topics=true", "", http.StatusOK, ada...)
}

func TestUpgradeOpensNothing(t *testing.T) {
	open := func(t *testing.T) net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		return seemsPublic{l}
	}
	for _, c := range []struct {
		name                string
		static              map[string]string
		httpOpen, kafkaOpen bool
		anonymous, password int
	}{
		{name: "both on loopback", anonymous: 200, password: 401},
		{name: "HTTP is open for metrics", httpOpen: true, anonymous: 401, password: 401},
		{name: "Kafka's listener is not on loopback", kafkaOpen: true, anonymous: 401, password: 401},
		{name: "Kafka's listener asks for a login", static: withPasswords, anonymous: 401, password: 200},
		{name: "HTTP asks for a login", static: map[string]string{"http.login.required": "true"}, anonymous: 401, password: 401},
		{name: "the setting", static: with(withPasswords, "http.api.anonymous", "true"), httpOpen: true, anonymous: 200, password: 200},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			b := startAPI(t, c.static, func(cfg *server.Config) {
				if c.httpOpen {
					cfg.Web.Listener = open(t)
				}
				if c.kafkaOpen {
					cfg.Broker.Listeners[0].Listener = open(t)
				}
			})
			b.SetPassword("ada", "pw")
			const get = "GET /v1/openapi.json"
			b.want(get, "", c.anonymous)
			b.want(get, "", c.password, basic("ada", "pw")...)
			b.want(get, "", 401, "Authorization", "Bearer x")
			if c.anonymous != 200 {
				return
			}
			b.want(get, "", 200, "Host", "localhost:1", "Origin", "http://localhost:1", "Sec-Fetch-Site", "same-origin")
			b.want(get, "", 200, "Host", "[::1]:1")
			b.want(get, "", 403, "Host", "rebound.example:1")
			b.want(get, "", 403, "Host", "localhost.example", "Origin", "http://localhost.example")
			b.want(get, "", 403, "Origin", "http://localhost:3000")
			b.want(get, "", 403, "Origin", "null")
			b.want(get, "", 403, "Sec-Fetch-Site", "same-site")
		})
	}
}

func TestTokensAndCertificates(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	encode := base64.RawURLEncoding.EncodeToString
	point, err := key.PublicKey.Bytes()
	must(t, err)
	keys := filepath.Join(t.TempDir(), "keys.json")
	must(t, os.WriteFile(keys, fmt.Appendf(nil, `{"keys":[{"kty":"EC","crv":"P-256","kid":"k","x":%q,"y":%q}]}`, encode(point[1:33]), encode(point[33:])), 0o600))
	token := func(life time.Duration) []string {
		text := encode([]byte(`{"alg":"ES256","kid":"k"}`)) + "." +
			encode(fmt.Appendf(nil, `{"iss":"https://id.example","aud":"kafka","sub":"ada","iat":1,"exp":%d}`, time.Now().Add(life).Unix()))
		digest := sha256.Sum256([]byte(text))
		r, s, err := ecdsa.Sign(rand.Reader, key, digest[:])
		must(t, err)
		return []string{"Authorization", "Bearer " + text + "." + encode(append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...))}
	}

	// The HTTP port trusts the monitoring's authority too. Kafka's listener does not.
	clients, monitoring := certtest.NewAuthority(t), certtest.NewAuthority(t)
	var both []byte
	for _, file := range []string{clients.File, monitoring.File} {
		pem, err := os.ReadFile(file)
		must(t, err)
		both = append(both, pem...)
	}
	trusted, own := filepath.Join(t.TempDir(), "both.pem"), clients.Issue(t, pkix.Name{CommonName: "broker"})
	must(t, os.WriteFile(trusted, both, 0o600))
	b := startAPI(t, map[string]string{
		"listeners": "SSL://127.0.0.1:0,SASL_PLAINTEXT://localhost:0", "sasl.enabled.mechanisms": "OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url": "file://" + keys, "sasl.oauthbearer.expected.issuer": "https://id.example", "sasl.oauthbearer.expected.audience": "kafka",
		"ssl.keystore.location": own, "ssl.truststore.location": clients.File, "ssl.client.auth": "required",
		"http.ssl.keystore.location": own, "http.ssl.truststore.location": trusted, "amqp.listener": "127.0.0.1:0",
		"authorizer.class.name": authorizer, "super.users": "User:root",
	}, nil)
	b.url = strings.Replace(b.url, "http", "https", 1)
	show := func(certificate string) {
		b.transport.CloseIdleConnections()
		b.transport = &http.Transport{TLSClientConfig: clients.Client(t, certificate)}
	}
	wantUser := func(user string, headers ...string) {
		t.Helper()
		if a := b.want("POST /v1/queues/q/take", "", http.StatusForbidden, headers...); !strings.HasPrefix(a.Detail, user+" ") {
			t.Errorf("%q; want a refusal of %s", a.Detail, user)
		}
	}
	show("")
	b.want("GET /v1/queues", "", http.StatusUnauthorized)
	b.want("GET /v1/queues", "", http.StatusUnauthorized, token(-time.Hour)...)
	wantUser("User:ada", token(time.Hour)...)
	show(clients.Issue(t, pkix.Name{CommonName: "bob"}))
	wantUser("User:CN=bob")
	show(monitoring.Issue(t, pkix.Name{CommonName: "prometheus"}))
	b.want("GET /v1/queues", "", http.StatusUnauthorized)

	// AMQP takes the same tokens, and checks each new one.
	secret := func(life time.Duration) string { return strings.TrimPrefix(token(life)[1], "Bearer ") }
	conn, err := amqp091.Dial(fmt.Sprint("amqp://ada:", secret(time.Hour), "@", b.AMQP.Addr()))
	must(t, err)
	must(t, conn.UpdateSecret(secret(2*time.Hour), "fresh"))
	if conn.UpdateSecret(secret(-time.Hour), "expired") == nil {
		t.Error("update-secret takes an expired token")
	}
}

func TestCloseEndsPolls(t *testing.T) {
	b := startAPI(t, nil, nil)
	b.want("PUT /v1/queues/q", "", http.StatusCreated)
	done := make(chan int)
	go func() {
		status, _ := b.call("POST /v1/queues/q/take?wait=30s", "")
		done <- status
	}()
	b.want("GET /v1/queues/q", "", http.StatusOK)
	began := time.Now()
	b.Queues.Close(t.Context())
	if status := <-done; status != http.StatusOK && status != http.StatusServiceUnavailable || time.Since(began) > 20*time.Second {
		t.Errorf("status %d after %v", status, time.Since(began))
	}
	b.want("POST /v1/queues/q/take", "", http.StatusServiceUnavailable)
}

// documentedRoutes returns the method and the path of each route. TestDocumentHasTheRoutes sees to it that the
// document has all.
func documentedRoutes(t *testing.T) (all []string) {
	text, err := os.ReadFile("../../../gateway/httpapi/openapi.json")
	must(t, err)
	var doc struct{ Paths map[string]map[string]any }
	must(t, json.Unmarshal(text, &doc))
	for path, methods := range doc.Paths {
		for method := range methods {
			all = append(all, strings.ToUpper(method)+" "+path)
		}
	}
	slices.Sort(all)
	return all
}
