package integration_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"html"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(withSharedNode{m}) }

// withSharedNode runs the tests, and then closes the node that they share.
type withSharedNode struct{ *testing.M }

func (m withSharedNode) Run() int {
	defer func() { closeShared() }()
	return m.M.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is a broker on loopback.
type node struct {
	*server.Server
	url   string
	audit string        // the file of the audit log
	admin *admin.Client // of the super user
}

// password is that of every user.
const password = "open sesame"

var superUser = queueapi.Caller{Principal: principal.User("admin"), Listener: "TEST"}

func openNode(dir string, static map[string]string) (*node, error) {
	all := map[string]string{
		"listeners": "PLAINTEXT://127.0.0.1:0", "num.partitions": "1", "group.initial.rebalance.delay.ms": "0",
		"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1",
	}
	maps.Copy(all, static)
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: all})
	if err != nil {
		return nil, err
	}
	n, ctx := &node{audit: filepath.Join(dir, "audit.log")}, context.Background()
	settings.DataDir, settings.NodeID, settings.HTTPListen, settings.MemoryLimitBytes = filepath.Join(dir, "data"), 1, "127.0.0.1:0", 0
	settings.Access.AuditFile = n.audit
	cfg := server.ConfigOf(settings, all, "test", slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})))
	// The pages would report a disk of this machine that is nearly full.
	cfg.Node.Space = func(string) (total, usable int64, err error) { return 100 << 30, 50 << 30, nil }
	if n.Server, err = server.Open(ctx, cfg); err != nil {
		return nil, err
	}
	n.url = fmt.Sprint("http://", n.Web.Addr())
	if err = n.WaitReady(ctx); err == nil {
		n.admin, err = n.Admin.Connect(ctx, superUser)
	}
	return n, err
}

func (n *node) close() {
	n.admin.Close()
	_ = n.Close(context.Background()) // other packages test the closing
}

// ownNode returns a node for one test. Unless static says otherwise, it asks for no login.
func ownNode(t *testing.T, static map[string]string) *node {
	t.Helper()
	n, err := openNode(t.TempDir(), static)
	must(t, err)
	t.Cleanup(n.close)
	return n
}

var (
	closeShared = func() {}
	openShared  = sync.OnceValues(func() (*node, error) {
		dir, err := os.MkdirTemp("", "console")
		if err != nil {
			return nil, err
		}
		n, err := openNode(dir, map[string]string{
			"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256",
			"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin",
		})
		if err != nil {
			return nil, err
		}
		closeShared = func() {
			n.close()
			_ = os.RemoveAll(dir) // the system removes it otherwise
		}
		return n, n.setPassword("admin", password)
	})
)

// shared returns the node that all tests use. It has passwords and ACLs, and the super user admin.
func shared(t *testing.T) *node {
	t.Helper()
	n, err := openShared()
	must(t, err)
	return n
}

func (n *node) setPassword(name, password string) error {
	ctx, salt := context.Background(), scram.NewSalt()
	credential := scram.NewCredential(scram.SHA256, scram.SaltedPassword(scram.SHA256, password, salt, 4096), salt, 4096)
	_, err := n.Node.Propose(ctx, &cluster.AlterUsers{Secret: "secret", Items: []cluster.UserChange{{Name: name, Mechanism: scram.SHA256, Credential: &credential}}})
	if err == nil { // later logins are quick, so that parallel ones do not count as guessing
		_, err = n.Queues.LoginPassword(ctx, queueapi.Caller{}, name, password)
	}
	return err
}

// allow gives a user rights such as "read topic x", "describe-configs group g" or "describe cluster".
func (n *node) allow(t *testing.T, name string, rights ...string) {
	t.Helper()
	var rules []acl.Rule
	for _, right := range rights {
		words := append(strings.SplitN(right, " ", 3), acl.ClusterName)
		op, err := kmsg.ParseACLOperation(words[0])
		must(t, err)
		kind, err := kmsg.ParseACLResourceType(words[1])
		must(t, err)
		rules = append(rules, acl.Rule{
			Type: kind, Name: words[2], Pattern: acl.Literal, Principal: principal.User(name), Host: "*", Operation: op, Permission: kmsg.ACLPermissionTypeAllow,
		})
	}
	if len(rules) > 0 {
		_, err := n.Node.Propose(t.Context(), &cluster.CreateACLs{Rules: rules})
		must(t, err)
	}
}

// user makes a user of the shared node, and returns its browser.
func user(t *testing.T, name string, rights ...string) *visitor {
	t.Helper()
	must(t, shared(t).setPassword(name, password))
	shared(t).allow(t, name, rights...)
	return browser(t, name)
}

// visitor sends requests as a browser does. It follows no redirect.
type visitor struct {
	t       *testing.T
	url     string
	headers []string // names and values
}

// browser returns the browser of a user of the shared node.
func browser(t *testing.T, name string) *visitor {
	t.Helper()
	return shared(t).visitor(t).with("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(name+":"+password)))
}

// visitor returns a browser without a login.
func (n *node) visitor(t *testing.T) *visitor { return &visitor{t: t, url: n.url} }

// with returns a visitor that sends more headers, given as names and values.
func (v *visitor) with(headers ...string) *visitor {
	return &visitor{v.t, v.url, slices.Concat(v.headers, headers)}
}

func (v *visitor) get(path string) answer {
	v.t.Helper()
	return v.send(http.MethodGet, path, "")
}

// post sends a form as the console's script does. fields are names and values.
func (v *visitor) post(path string, fields ...string) answer {
	v.t.Helper()
	form := url.Values{}
	for pair := range slices.Chunk(fields, 2) {
		form.Add(pair[0], pair[1])
	}
	return v.with("HX-Request", "true", "Content-Type", "application/x-www-form-urlencoded").send(http.MethodPost, path, form.Encode())
}

func (v *visitor) send(method, path, body string) answer {
	v.t.Helper()
	req, err := http.NewRequestWithContext(v.t.Context(), method, v.url+path, strings.NewReader(body))
	must(v.t, err)
	for pair := range slices.Chunk(v.headers, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	if host := req.Header.Get("Host"); host != "" {
		req.Host = host
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	must(v.t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	must(v.t, err)
	return answer{v.t, method + " " + path, resp.StatusCode, resp.Header, string(b)}
}

type answer struct {
	t       *testing.T
	request string
	status  int
	header  http.Header
	body    string
}

// want checks the status, and that the body has the texts, as they are or escaped. A text that begins
// with ! must be missing as it is.
func (a answer) want(status int, texts ...string) answer {
	a.t.Helper()
	_, shown, isPage := strings.Cut(a.body, "<main")
	if !isPage {
		shown = a.body
	}
	if a.status != status {
		a.t.Fatalf("%s: the status is %d, not %d: %.2000s", a.request, a.status, status, shown)
	}
	for _, text := range texts {
		if text, missing := strings.CutPrefix(text, "!"); missing && strings.Contains(a.body, text) {
			a.t.Errorf("%s: %q is in %.4000s", a.request, text, shown)
		} else if !missing && !strings.Contains(a.body, text) && !strings.Contains(html.UnescapeString(a.body), text) {
			a.t.Errorf("%s: %q is missing in %.4000s", a.request, text, shown)
		}
	}
	return a
}
