//go:build ci || processes

package gateways_test

import (
	"html"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/server"
)

// console is a node for the tests of the console.
type console struct {
	*testNode
	admin *admin.Client // of the super user
}

// password is that of every user of the console.
const password = "open sesame"

var superUser = queueapi.Caller{Principal: principal.User("admin"), Listener: "TEST"}

// startConsole starts a node. Unless static says otherwise, it asks for no login.
func startConsole(t *testing.T, static map[string]string) *console {
	t.Helper()
	all := with(nil, "num.partitions", "1", "group.initial.rebalance.delay.ms", "0", "transaction.state.log.num.partitions", "1")
	maps.Copy(all, static)
	n := startNode(t, all, func(cfg *server.Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	})
	client, err := n.Admin.Connect(t.Context(), superUser)
	must(t, err)
	t.Cleanup(client.Close)
	return &console{n, client}
}

// startSecuredConsole starts a node with passwords and ACLs, and with the super user admin.
func startSecuredConsole(t *testing.T) *console {
	t.Helper()
	n := startConsole(t, with(withACLs, "super.users", "User:admin"))
	n.SetPassword("admin", password)
	return n
}

// allow gives a user rights such as "read topic x", "describe-configs group g" or "describe cluster".
func (n *console) allow(name string, rights ...string) {
	n.t.Helper()
	for _, right := range rights {
		words := append(strings.SplitN(right, " ", 3), acl.ClusterName)
		op, err := kmsg.ParseACLOperation(words[0])
		must(n.t, err)
		kind, err := kmsg.ParseACLResourceType(words[1])
		must(n.t, err)
		n.Allow(name, op, kind, words[2])
	}
}

// user makes a user, and returns its browser.
func (n *console) user(name string, rights ...string) *visitor {
	n.t.Helper()
	n.SetPassword(name, password)
	n.allow(name, rights...)
	return n.browser(name)
}

// visitor sends requests as a browser does. It follows no redirect.
type visitor struct {
	t       *testing.T
	url     string
	headers []string // names and values
}

// browser returns the browser of a user.
func (n *console) browser(name string) *visitor {
	return n.visitor().with(basic(name, password)...)
}

// visitor returns a browser without a login.
func (n *console) visitor() *visitor { return &visitor{t: n.t, url: n.url} }

// with returns a visitor that sends more headers, given as names and values.
func (v *visitor) with(headers ...string) *visitor {
	return &visitor{v.t, v.url, slices.Concat(v.headers, headers)}
}

func (v *visitor) get(path string) page {
	v.t.Helper()
	return v.send(http.MethodGet, path, "")
}

// post sends a form as the console's script does. fields are names and values.
func (v *visitor) post(path string, fields ...string) page {
	v.t.Helper()
	form := url.Values{}
	for pair := range slices.Chunk(fields, 2) {
		form.Add(pair[0], pair[1])
	}
	return v.with("HX-Request", "true", "Content-Type", "application/x-www-form-urlencoded").send(http.MethodPost, path, form.Encode())
}

func (v *visitor) send(method, path, body string) page {
	v.t.Helper()
	resp, text := sendRequest(v.t, newRequest(v.t, method, v.url+path, body, v.headers...))
	return page{v.t, method + " " + path, resp.StatusCode, resp.Header, text}
}

// page is an answer of the console.
type page struct {
	t       *testing.T
	request string
	status  int
	header  http.Header
	body    string
}

// want checks the status, and that the body has the texts, as they are or escaped. A text that begins
// with ! must be missing as it is.
func (a page) want(status int, texts ...string) page {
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
