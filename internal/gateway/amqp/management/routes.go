package management

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/budget"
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
	ofNode    = append([]string{"memory", "binary"}, ofStats...)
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
	{"DELETE", "queues/*/*", []string{"if-empty", "if-unused"}, (*request).deleteQueue},
	{"DELETE", "queues/*/*/contents", nil, (*request).purge},
	{"POST", "queues/*/*/get", nil, (*request).get},
	{"GET", "consumers", ofStats, (*request).consumers},
	{"GET", "consumers/*", ofStats, (*request).consumers},
	{"GET", "exchanges", ofList, (*request).exchanges},
	{"GET", "exchanges/*", ofList, (*request).exchanges},
	{"PUT", "exchanges/*/*", ofDeclare, (*request).declareExchange},
	{"GET", "exchanges/*/*", ofStats, (*request).exchange},
	{"DELETE", "exchanges/*/*", []string{"if-unused"}, (*request).deleteExchange},
	{"POST", "exchanges/*/*/publish", nil, (*request).publish},

	{"GET", "bindings", ofList, listBindings(anyBinding)},
	{"GET", "bindings/*", ofList, listBindings(anyBinding)},
	{"GET", "queues/*/*/bindings", ofList, listBindings(toQueue.named)},
	{"GET", "exchanges/*/*/bindings/source", ofList, listBindings(fromExchange)},
	{"GET", "exchanges/*/*/bindings/destination", ofList, listBindings(toExchange.named)},
	{"GET", "bindings/*/e/*/q/*", ofList, listBindings(toQueue.between)},
	{"GET", "bindings/*/e/*/e/*", ofList, listBindings(toExchange.between)},
	{"POST", "bindings/*/e/*/q/*", ofDeclare, toQueue.bind},
	{"POST", "bindings/*/e/*/e/*", ofDeclare, toExchange.bind},
	{"DELETE", "bindings/*/e/*/q/*/*", nil, toQueue.unbind},
	{"DELETE", "bindings/*/e/*/e/*/*", nil, toExchange.unbind},
	{"GET", "bindings/*/e/*/q/*/*", ofList, toQueue.get},
	{"GET", "bindings/*/e/*/e/*/*", ofList, toExchange.get},

	{"GET", "policies", ofList, ordinary.list},
	{"GET", "policies/*", ofList, ordinary.list},
	{"GET", "policies/*/*", ofStats, ordinary.get},
	{"PUT", "policies/*/*", ofDeclare, ordinary.set},
	{"DELETE", "policies/*/*", ofDeclare, ordinary.delete},
	{"GET", "operator-policies", ofList, operators.list},
	{"GET", "operator-policies/*", ofList, operators.list},
	{"GET", "operator-policies/*/*", ofStats, operators.get},
	{"PUT", "operator-policies/*/*", ofDeclare, operators.set},
	{"DELETE", "operator-policies/*/*", ofDeclare, operators.delete},

	{"GET", "definitions", nil, (*request).export},
	{"GET", "definitions/*", nil, (*request).export},
	{"POST", "definitions", nil, (*request).importDefinitions},
	{"POST", "definitions/*", nil, (*request).importDefinitions},

	{"GET", "whoami", nil, (*request).whoAmI},
	{"GET", "users", ofList, (*request).users},
	{"GET", "users/*", ofStats, (*request).user},
	{"PUT", "users/*", ofDeclare, (*request).declareUser},
	{"DELETE", "users/*", nil, (*request).deleteUser},
	{"GET", "permissions", ofList, (*request).permissions},
	{"GET", "permissions/*/*", ofList, (*request).permission},
	{"GET", "users/*/permissions", ofList, (*request).permissionsOfUser},
	{"GET", "vhosts/*/permissions", ofList, (*request).permissionsInHost},
	{"PUT", "permissions/*/*", nil, (*request).declarePermission},

	{"GET", "nodes", ofList, (*request).nodes},
	{"GET", "nodes/*", ofNode, (*request).node},
	{"GET", "nodes/*/memory", ofStats, (*request).nodeMemory},
	{"GET", "cluster-name", ofStats, (*request).clusterName},
	{"GET", "connections", ofList, (*request).connections},
	{"GET", "vhosts/*/connections", ofList, (*request).connections},
	{"GET", "connections/username/*", ofList, (*request).connectionsOfUser},
	{"DELETE", "connections/username/*", nil, (*request).closeConnectionsOfUser},
	{"GET", "connections/*", ofStats, (*request).connection},
	{"GET", "connections/*/channels", ofList, (*request).channelsOfConnection},
	{"DELETE", "connections/*", nil, (*request).closeConnection},
	{"GET", "channels", ofList, (*request).channels},
	{"GET", "vhosts/*/channels", ofList, (*request).channels},
	{"GET", "channels/*", ofStats, (*request).channel},
	{"GET", "feature-flags", ofList, (*request).featureFlags},
	{"GET", "parameters", ofList, (*request).nothing},
	{"GET", "vhost-limits", ofList, (*request).nothing},
	{"GET", "vhost-limits/*", ofList, (*request).nothing},
	{"GET", "parameters/*", ofList, (*request).nothing},
	{"GET", "parameters/*/*", ofList, (*request).nothing},
	{"GET", "global-parameters", ofList, (*request).nothing},
	{"GET", "federation-links", ofList, (*request).nothing},
	{"GET", "federation-links/*", ofList, (*request).nothing},
	{"GET", "shovels", ofList, (*request).nothing},
	{"GET", "shovels/*", ofList, (*request).nothing},

	{"GET", "aliveness-test/*", nil, (*request).aliveness},
	{"GET", "healthchecks/node", nil, check((*request).hasNoAlarm)},
	{"GET", "health/checks/alarms", nil, check((*request).hasNoAlarm)},
	{"GET", "health/checks/local-alarms", nil, check((*request).hasNoAlarm)},
	{"GET", "health/checks/virtual-hosts", nil, check((*request).isReady)},
	{"GET", "health/checks/is-in-service", nil, check((*request).isReady)},
	{"GET", "health/checks/ready-to-serve-clients", nil, check((*request).isReady)},
	{"GET", "health/checks/node-is-quorum-critical", nil, check((*request).mayStop)},
	{"GET", "health/checks/port-listener/*", nil, check((*request).listensAtPort)},
	{"GET", "health/checks/protocol-listener/*", nil, check((*request).listensForProtocol)},
}

// lacking has the advice for the missing calls whose paths begin with that part.
var lacking = map[string]string{
	"permissions":       aclAdvice,
	"topic-permissions": aclAdvice,
	"parameters":        "it has no shovels, federation or other parameters, but a RabbitMQ can run a shovel with Fanfold at either end",
	"vhost-limits":      "virtual hosts have no limits, so give their users quotas (fanfold quota --help)",
	"user-limits":       "give users quotas instead (fanfold quota --help)",
}

// lookalikes has the advice for the missing calls whose paths match one of the routes.
var lookalikes = map[string]string{
	"GET users/without-permissions": aclAdvice,
	"POST users/bulk-delete":        "delete the users one by one",
	"GET queues/detailed":           "list the queues with GET /api/queues",
	"PUT cluster-name":              "a cluster cannot be renamed",
}

const aclAdvice = "users are limited by ACLs (fanfold acl --help)"

// Config is what the API needs beside the gateway.
type Config struct {
	Node      Node
	Admin     *inprocess.Service
	Anonymous gateway.Anonymous // that of the HTTP API
	HasACLs   bool
	Log       *slog.Logger
}

type api struct {
	Config
	amqp    *amqp.Gateway
	service *queueapi.Service
	rates   rates
	// These have an entry for each call that holds messages or a file outside the node's budget.
	transfers, imports chan struct{}
}

// How many of these calls a node serves at a time.
const (
	maxTransfers = 8
	maxImports   = 2
)

// New returns the handler of all paths below /api.
func New(g *amqp.Gateway, service *queueapi.Service, cfg Config) http.Handler {
	return &api{Config: cfg, amqp: g, service: service, transfers: make(chan struct{}, maxTransfers), imports: make(chan struct{}, maxImports)}
}

// request is a call that is being served.
type request struct {
	*api
	w        http.ResponseWriter
	http     *http.Request
	caller   queueapi.Caller
	names    []string // from the path
	query    url.Values
	answered bool
	room     *budget.Claim // of a list; otherwise nil
}

func (a *api) ServeHTTP(w http.ResponseWriter, from *http.Request) {
	r := &request{api: a, w: w, http: from}
	if err := r.serve(); err != nil {
		r.fail(err)
	}
}

func (r *request) serve() (err error) {
	if !r.amqp.Serving() {
		return refuse(http.StatusNotImplemented, "AMQP is off on this node, and so is this API; start the node with --amqp")
	}
	// RabbitMQ's tools log in as guest unless they are told otherwise. That counts as no login, as it does by AMQP.
	if user, password, _ := r.http.BasicAuth(); user == "guest" && password == "guest" && r.Anonymous != gateway.Nobody {
		r.http = r.http.Clone(r.http.Context())
		r.http.Header.Del("Authorization")
	}
	if r.caller, err = httpapi.LoginLikeAMQP(r.http, r.service, r.Anonymous); err != nil {
		return err
	}
	gateway.Admitted(r.http)
	return r.dispatch()
}

// dispatch serves a caller who has logged in.
func (r *request) dispatch() error {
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
	if to.method != http.MethodGet { // what it changes may just have been declared at another node
		if err := r.service.Recent(r.http.Context()); err != nil {
			return err
		}
	}
	if to.lists() {
		return r.withRoomToList(to.serve)
	}
	return to.serve(r)
}

// inTurn calls do when there is a free place.
func (r *request) inTurn(places chan struct{}, do func() error) error {
	select {
	case places <- struct{}{}:
		defer func() { <-places }()
		return do()
	case <-r.http.Context().Done():
		return r.http.Context().Err()
	}
}

// route finds the call, and sets r.names. A ServeMux would redirect names such as "..", and the
// slashes that Flower puts at the end for the default virtual host.
func (r *request) route() (*route, error) {
	parts := strings.Split(strings.TrimRight(r.http.URL.EscapedPath(), "/"), "/")
	parts = parts[min(2, len(parts)):]
	if why := lookalikes[r.http.Method+" "+strings.Join(parts, "/")]; why != "" {
		return nil, notImplemented(why)
	}
	var allowed []string
	for i := range routes {
		names, ok := match(routes[i].path, parts)
		switch {
		case !ok:
		case routes[i].method == r.http.Method:
			r.names = names
			return &routes[i], nil
		default:
			allowed = append(allowed, routes[i].method)
		}
	}
	if len(parts) > 0 && lacking[parts[0]] != "" {
		return nil, notImplemented(lacking[parts[0]])
	}
	if allowed != nil {
		r.w.Header().Set("Allow", strings.Join(allowed, ", "))
		return nil, refuse(http.StatusMethodNotAllowed, "Fanfold takes only %s at this path", strings.Join(allowed, " and "))
	}
	if slices.Contains(parts, "") { // a slash was not escaped
		return nil, notImplemented("in a path, write the default virtual host as %2F")
	}
	return nil, notImplemented("docs/reference/rabbitmq.md lists the calls that it has")
}

// notImplemented refuses a call that Fanfold lacks. The status is not 404, because clients take that for the success of a DELETE.
func notImplemented(advice string) error {
	return refuse(http.StatusNotImplemented, "Fanfold does not have this call of RabbitMQ's API; %s", advice)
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
		case queueapi.Invalid:
			return http.StatusBadRequest
		}
	}
	return http.StatusServiceUnavailable
}

func (r *request) fail(err error) {
	if r.answered { // only a broken connection can still tell the client
		panic(http.ErrAbortHandler)
	}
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
	body := map[string]string{"error": name, "reason": err.Error()}
	// Programs compare RabbitMQ's reason to learn that a thing is missing.
	if status == http.StatusNotFound && (r.http.Method == http.MethodGet || r.http.Method == http.MethodDelete) {
		body["reason"], body["detail"] = "Not Found", err.Error()
	}
	_ = r.answer(status, body) // texts can be encoded
}

// done answers with 204, unless there is an error.
func (r *request) done(err error) error {
	if err == nil {
		r.w.WriteHeader(http.StatusNoContent)
	}
	return err
}

func (r *request) answer(status int, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if r.room != nil {
		r.room.Force(answerCopies * int64(len(body)))
	}
	r.w.Header().Set("Content-Type", "application/json")
	r.w.Header().Set("Cache-Control", "no-store")
	r.w.Header().Set("X-Content-Type-Options", "nosniff")
	r.w.WriteHeader(status)
	r.answered = true
	_, _ = r.w.Write(append(body, '\n')) // it does not matter if the client has left
	return nil
}
