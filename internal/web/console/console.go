package console

import (
	"context"
	"html/template"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/web/console/session"
)

// Config configures a Console.
type Config struct {
	Queues    *queueapi.Service
	Admin     *inprocess.Service
	Anonymous gateway.Anonymous
	// Sources returns the exchanges of AMQP and the topics of SNS that a caller may describe.
	Sources func(queueapi.Caller) []gateway.Source
	// DeadLetterTopics returns the sorted topics to which AMQP may route the dead letters of a queue.
	DeadLetterTopics func(c queueapi.Caller, q queueapi.Queue) []string
	// Prefix is the path under which a proxy shows the console, such as /fanfold. Empty: there is none.
	Prefix string
	// Hosts are DNS names of the console that the operator controls.
	Hosts   []string
	NodeID  int32
	Version string
	Logger  *slog.Logger
}

// Console is the handler of all pages.
type Console struct {
	cfg       Config
	mux       func() *http.ServeMux
	templates func() *template.Template
	sessions  session.Store
	tasks     tasks
	kept      keptQueues
	serving   chan struct{} // has one entry for each request that uses the broker
	downloads chan struct{} // has one for each download, which then has none in serving

	// Requests and goroutines end with open.
	open    context.Context
	close   context.CancelFunc
	running sync.WaitGroup
}

// maxServing is how many requests use the broker at a time. Others wait for their turn.
const maxServing = 16

// maxDownloads is how many downloads run at a time. Others are refused.
const maxDownloads = 8

// New returns a Console. Close it before the queues.
func New(cfg Config) *Console {
	cfg.Prefix = strings.TrimSuffix(cfg.Prefix, "/")
	c := &Console{cfg: cfg, serving: make(chan struct{}, maxServing), downloads: make(chan struct{}, maxDownloads)}
	c.open, c.close = context.WithCancel(context.Background())
	c.sessions.Queues = cfg.Queues
	// A console that nobody opens should cost nothing.
	c.mux, c.templates = sync.OnceValue(c.newMux), sync.OnceValue(c.parseTemplates)
	return c
}

// Close ends requests and long actions, and waits for the actions.
func (c *Console) Close() {
	c.tasks.mu.Lock() // no task begins after this
	c.close()
	c.tasks.mu.Unlock()
	c.running.Wait()
}

// contentPolicy lets a page load only the console's own files, and run no script that is part of it.
const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// ServeHTTP serves a path with or without the prefix, because some proxies remove it and others do not.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	if c.fromOtherOrigin(r) {
		h.Set("Fanfold-Error", string(queueapi.Denied)) // the console's script shows only such texts
		http.Error(w, "The console refuses requests from other origins. If a proxy changes the Host header, add the name in your address bar to console.hosts.", http.StatusForbidden)
		return
	}
	if rest, ok := strings.CutPrefix(r.URL.Path+"/", c.cfg.Prefix+"/"); ok && c.cfg.Prefix != "" {
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = "/"+strings.TrimSuffix(rest, "/"), ""
	}
	c.mux().ServeHTTP(w, r)
}

// fromOtherOrigin reports whether another site's page sends the request. Following a link is allowed, such
// as one in an alert: it changes nothing, and that page cannot read the answer.
func (c *Console) fromOtherOrigin(r *http.Request) bool {
	if !gateway.CrossOrigin(r) {
		return false
	}
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin": // the browser knows it better than the header Host, which a proxy may have changed
		return false
	case "": // browsers send that header only with HTTPS and to localhost
		origin, err := url.Parse(r.Header.Get("Origin"))
		return err != nil || !c.isOwnHost(origin.Host)
	}
	return r.Method != http.MethodGet || r.Header.Get("Sec-Fetch-Dest") != "document"
}

// isOwnHost reports whether console.hosts has a host. Both have a port, unless it is the scheme's default.
func (c *Console) isOwnHost(host string) bool {
	return slices.ContainsFunc(c.cfg.Hosts, func(own string) bool {
		if _, rest, isURL := strings.Cut(own, "://"); isURL { // copied from the address bar
			own = rest
		}
		own, _, _ = strings.Cut(own, "/")
		return strings.EqualFold(own, host)
	})
}
