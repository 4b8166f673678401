package management

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/httpapi"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// route is one call. Each * in its path stands for a name, and the first name is the virtual host.
type route struct {
	method, path string
	query        []string // the parameters that it takes; others are refused
	serve        func(*request) error
}

var (
	// ofStats ask RabbitMQ for less work or for other samples. The answer is right without them.
	ofStats = []string{
		"columns", "disable_stats", "enable_queue_totals", "lengths_age", "lengths_incr", "msg_rates_age", "msg_rates_incr", "data_rates_age", "data_rates_incr",
	}
	ofList    = append([]string{"page", "page_size", "pagination", "name", "use_regex", "sort", "sort_reverse"}, ofStats...)
	ofDeclare = []string{"dry_run"}
)

var routes = []route{
	{"GET", "overview", ofStats, (*request).overview},
	{"GET", "vhosts", ofList, (*request).virtualHosts},
	{"GET", "vhosts/*", ofStats, (*request).virtualHost},
	{"PUT", "vhosts/*", ofDeclare, (*request).declareVirtualHost},
	{"DELETE", "vhosts/*", nil, (*request).deleteVirtualHost},
	{"GET", "queues", ofList, (*request).queues},
	{"GET", "queues/*", ofList, (*request).queues},
	{"GET", "queues/*/*", ofStats, (*request).queue},
	{"PUT", "queues/*/*", ofDeclare, (*request).declareQueue},
	{"GET", "consumers", ofStats, (*request).consumers},
	{"GET", "consumers/*", ofStats, (*request).consumers},
	{"GET", "exchanges", ofList, (*request).exchanges},
	{"GET", "exchanges/*", ofList, (*request).exchanges},
	{"PUT", "exchanges/*/*", ofDeclare, (*request).declareExchange},
	{"GET", "bindings", nil, (*request).bindings},
	{"GET", "bindings/*", nil, (*request).bindings},
	{"POST", "bindings/*/e/*/q/*", ofDeclare, func(r *request) error { return r.bind(false) }},
	{"POST", "bindings/*/e/*/e/*", ofDeclare, func(r *request) error { return r.bind(true) }},
}

type api struct {
	amqp      *amqp.Gateway
	service   *queueapi.Service
	anonymous gateway.Anonymous
	rates     rates
}

// New returns the handler of all paths below /api. anonymous is that of the HTTP API.
func New(g *amqp.Gateway, service *queueapi.Service, anonymous gateway.Anonymous) http.Handler {
	return &api{amqp: g, service: service, anonymous: anonymous}
}

// request is a call that is being served.
type request struct {
	*api
	w      http.ResponseWriter
	http   *http.Request
	caller queueapi.Caller
	names  []string // from the path
	query  url.Values
}

func (a *api) ServeHTTP(w http.ResponseWriter, from *http.Request) {
	r := &request{api: a, w: w, http: from}
	if err := r.serve(); err != nil {
		r.fail(err)
	}
}

func (r *request) serve() (err error) {
	if !r.amqp.Serving() {
		return refuse(http.StatusNotFound, "AMQP is off on this node, and so is this API; start the node with --amqp")
	}
	// RabbitMQ's tools log in as guest unless they are told otherwise. That counts as no login, as it does by AMQP.
	if user, password, _ := r.http.BasicAuth(); user == "guest" && password == "guest" && r.anonymous != gateway.Nobody {
		r.http = r.http.Clone(r.http.Context())
		r.http.Header.Del("Authorization")
	}
	if r.caller, err = httpapi.Login(r.http, r.service, r.anonymous); err != nil {
		return err
	}
	gateway.Admitted(r.http)
	to, err := r.route()
	if err != nil {
		return err
	}
	if r.query, err = url.ParseQuery(r.http.URL.RawQuery); err != nil {
		return refuse(http.StatusBadRequest, "the query cannot be read: %v", err)
	}
	for name := range r.query {
		if !slices.Contains(to.query, name) {
			return refuse(http.StatusBadRequest, "this call has no parameter %.50q; it takes %q", name, to.query)
		}
	}
	return to.serve(r)
}

// route finds the call, and sets r.names. A ServeMux would redirect names such as "..", and the
// slashes that Flower puts at the end for the default virtual host.
func (r *request) route() (*route, error) {
	parts := strings.Split(strings.TrimRight(r.http.URL.EscapedPath(), "/"), "/")
	var allowed []string
	for i := range routes {
		names, ok := match(routes[i].path, parts[min(2, len(parts)):])
		switch {
		case !ok:
		case routes[i].method == r.http.Method:
			r.names = names
			return &routes[i], nil
		default:
			allowed = append(allowed, routes[i].method)
		}
	}
	if allowed != nil {
		r.w.Header().Set("Allow", strings.Join(allowed, ", "))
		return nil, refuse(http.StatusMethodNotAllowed, "Fanfold takes only %s at this path", strings.Join(allowed, " and "))
	}
	return nil, refuse(http.StatusNotFound, "Fanfold does not have this call of RabbitMQ's API. It has those for overview, vhosts, queues, exchanges and bindings; "+
		"in a path, write the default virtual host as %%2F")
}

func match(pattern string, parts []string) (names []string, ok bool) {
	ok = slices.EqualFunc(strings.Split(pattern, "/"), parts, func(want, part string) bool {
		if want != "*" {
			return part == want
		}
		name, err := url.PathUnescape(part)
		names = append(names, name)
		return err == nil && name != ""
	})
	return names, ok
}

// refusal is an error with its status.
type refusal struct {
	status int
	reason string
}

func (e *refusal) Error() string { return e.reason }

func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

func statusOf(err error) int {
	if e, ok := errors.AsType[*refusal](err); ok {
		return e.status
	}
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		switch e.Code {
		case amqp.AccessRefused:
			return http.StatusForbidden
		case amqp.NotFound, amqp.NotAllowed: // the second one is for a virtual host
			return http.StatusNotFound
		case amqp.InternalError:
			return http.StatusServiceUnavailable
		}
		return http.StatusBadRequest
	}
	if e, ok := errors.AsType[*queueapi.Error](err); ok {
		switch e.Kind {
		case queueapi.Unauthenticated:
			return http.StatusUnauthorized
		case queueapi.Denied:
			return http.StatusForbidden
		}
	}
	return http.StatusServiceUnavailable
}

func (r *request) fail(err error) {
	status := statusOf(err)
	name := strings.ReplaceAll(strings.ToLower(http.StatusText(status)), " ", "_")
	switch status {
	case http.StatusUnauthorized:
		name = "not_authorized"
		r.w.Header().Set("WWW-Authenticate", `Basic realm="fanfold", charset="UTF-8"`)
	case http.StatusNotFound:
		name = "Object Not Found"
	case http.StatusServiceUnavailable:
		r.w.Header().Set("Retry-After", "1")
	}
	_ = r.answer(status, map[string]string{"error": name, "reason": err.Error()}) // texts can be encoded
}

func (r *request) answer(status int, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	r.w.Header().Set("Content-Type", "application/json")
	r.w.Header().Set("Cache-Control", "no-store")
	r.w.Header().Set("X-Content-Type-Options", "nosniff")
	r.w.WriteHeader(status)
	_, _ = r.w.Write(append(body, '\n')) // it does not matter if the client has left
	return nil
}
