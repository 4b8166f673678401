package httpapi

import (
	_ "embed"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// route is one operation of the API.
type route struct {
	method, path string
	query        []string // the parameters that it takes; others are refused
	body         int64    // the largest body in bytes
	serve        func(*request) error
}

// The largest bodies: with messages, and without. A topic may raise the first one: see limitOfMessages.
const (
	maxMessagesBody = 4 << 20
	maxOtherBody    = 64 << 10
	// maxNamesBody leaves room for queueapi.MaxEndedJobs names with the longest topic.
	maxNamesBody = 512 << 10
	// maxAckBody leaves room for the results of the acknowledged jobs.
	maxAckBody = maxMessagesBody + maxOtherBody
)

var inGroup = []string{"group"}

var routes = []route{
	{"GET", "/v1/openapi.json", nil, 0, (*request).document},
	{"GET", "/v1/queues", []string{"max", "after"}, 0, (*request).list},
	{"PUT", "/v1/queues/{name}", []string{"group", "dry_run"}, maxOtherBody, (*request).create},
	{"GET", "/v1/queues/{name}", inGroup, 0, (*request).describe},
	{"DELETE", "/v1/queues/{name}", []string{"group", "topics"}, 0, (*request).remove},
	{"POST", "/v1/queues/{name}/take", []string{"group", "max", "wait", "visibility"}, maxAckBody, (*request).take},
	{"POST", "/v1/queues/{name}/ack", inGroup, maxAckBody, (*request).ack},
	{"POST", "/v1/queues/{name}/nack", inGroup, maxOtherBody, (*request).nack},
	{"POST", "/v1/queues/{name}/snooze", inGroup, maxOtherBody, (*request).snooze},
	{"POST", "/v1/queues/{name}/reject", inGroup, maxOtherBody, (*request).reject},
	{"POST", "/v1/queues/{name}/extend", inGroup, maxOtherBody, (*request).extend},
	{"POST", "/v1/queues/{name}/abandon", inGroup, maxOtherBody, (*request).abandon},
	{"GET", "/v1/queues/{name}/messages", []string{"group", "state", "max"}, 0, reading((*request).peek)},
	{"POST", "/v1/queues/{name}/purge", []string{"group", "dead"}, 0, (*request).purge},
	{"POST", "/v1/queues/{name}/redrive", []string{"group", "max", "reason", "key", "from", "republish"}, 0, (*request).redrive},
	{"POST", "/v1/queues/{name}/retry-now", []string{"group", "q", "reason", "key", "max", "after", "dry_run"}, 0, (*request).retryNow},
	{"GET", "/v1/queues/{name}/jobs", []string{"group", "q", "id", "key", "state", "max", "after"}, 0, reading((*request).findJobs)},
	{"POST", "/v1/queues/{name}/ended", inGroup, maxNamesBody, (*request).endedJobs},
	{"GET", "/v1/jobs/{job}", []string{"wait", "identity", "group"}, 0, (*request).showJob},
	{"DELETE", "/v1/jobs/{job}", []string{"group", "from"}, 0, onJob(queuewire.DeleteJob)},
	{"POST", "/v1/jobs/{job}/cancel", []string{"group", "running"}, 0, (*request).cancelJob},
	{"POST", "/v1/jobs/{job}/run", inGroup, 0, onJob(queuewire.RunJob)},
	{"POST", "/v1/jobs/{job}/reschedule", []string{"group", "at", "delay"}, 0, (*request).rescheduleJob},
	{"POST", "/v1/jobs/{job}/retry", []string{"group", "from", "republish"}, maxMessagesBody, (*request).retryJob},
	{"GET", "/v1/schedules", []string{"after"}, 0, (*request).listSchedules},
	{"PUT", "/v1/schedules/{name}", nil, maxOtherBody, (*request).createSchedule},
	{"GET", "/v1/schedules/{name}", nil, 0, onSchedule(queuewire.DescribeSchedule)},
	{"DELETE", "/v1/schedules/{name}", nil, 0, onSchedule(queuewire.DeleteSchedule)},
	{"POST", "/v1/schedules/{name}/pause", nil, 0, onSchedule(queuewire.PauseSchedule)},
	{"POST", "/v1/schedules/{name}/resume", nil, 0, onSchedule(queuewire.ResumeSchedule)},
	{"POST", "/v1/schedules/{name}/run", nil, 0, onSchedule(queuewire.RunSchedule)},
	{"POST", "/v1/schedules/{name}/reset", nil, 0, onSchedule(queuewire.ResetSchedule)},
	{"POST", "/v1/schedules/{name}/take-over", nil, 0, onSchedule(queuewire.TakeOverSchedule)},
	{"POST", "/v1/topics/{name}/messages", []string{"key", "id", "repeat", "header", "delay", "priority", "ttl", "partition"}, maxMessagesBody, (*request).publish},
	{"POST", "/v1/topics/{name}/batch", []string{"repeat"}, maxMessagesBody, (*request).publishBatch},
	{"GET", "/v1/topics/{name}/partitions/{partition}/messages", []string{"offset", "max"}, 0, reading((*request).read)},
}

//go:embed openapi.json
var document []byte

func (r *request) document() error {
	r.send(http.StatusOK, jsonType, document)
	return nil
}

// api is the handler of all routes.
type api struct {
	queues    *queueapi.Service
	admin     *inprocess.Service
	anonymous gateway.Anonymous
	closing   <-chan struct{}
	version   func() queuewire.BrokerVersion
}

// New returns the handler of the API. When closing is closed, takes stop waiting for jobs.
func New(queues *queueapi.Service, admin *inprocess.Service, anonymous gateway.Anonymous, closing <-chan struct{}, version func() queuewire.BrokerVersion) http.Handler {
	a := &api{queues: queues, admin: admin, anonymous: anonymous, closing: closing, version: version}
	mux, methods := http.NewServeMux(), map[string][]string{}
	for i := range routes {
		r := &routes[i]
		mux.Handle(r.method+" "+r.path, a.handler(r))
		methods[r.path] = append(methods[r.path], r.method)
	}
	for pattern, allowed := range methods {
		allow := strings.Join(slices.Sorted(slices.Values(allowed)), ", ")
		detail := "this path takes the methods " + allow
		if pattern == "/v1/queues/{name}/messages" {
			detail += "; to publish, POST to /v1/topics/NAME/messages"
		}
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			_, _ = a.login(w, r) // only for the version headers
			w.Header().Set("Allow", allow)
			p := problem{Status: http.StatusMethodNotAllowed, Code: queueapi.Invalid, Detail: detail}
			p.send(w)
		})
	}
	mux.HandleFunc("/", a.noSuchPath)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p := r.URL.EscapedPath(); p != path.Clean(p) { // the mux would redirect it, perhaps to another route
			a.noSuchPath(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (a *api) noSuchPath(w http.ResponseWriter, r *http.Request) {
	_, _ = a.login(w, r) // only for the version headers, which show a newer client why the route is missing
	problemOf(refuse(queueapi.NotFound, "there is no such path; /v1/openapi.json lists all")).send(w)
}

func (a *api) handler(to *route) http.HandlerFunc {
	publishes := to.method == http.MethodPost && strings.HasPrefix(to.path, "/v1/topics/")
	raw := publishes && strings.HasSuffix(to.path, "/messages")
	return func(w http.ResponseWriter, from *http.Request) {
		r := request{api: a, w: w, http: from, unsent: publishes}
		defer r.buffer.Release()
		defer r.decoded.Release()
		defer func() { r.room.Release() }()
		var err error
		r.caller, err = a.login(w, from)
		if err == nil {
			gateway.Admitted(from)
			err = r.parseQuery(to.query)
		}
		limit := bodyLimit{bytes: to.body}
		if err == nil && to.body == maxMessagesBody {
			err = r.maySend()
			limit = r.limitOfMessages(raw)
		}
		if err == nil && to.body == maxAckBody {
			err = r.maySendResults()
		}
		if err == nil {
			err = r.readBody(limit)
		}
		if err == nil {
			err = to.serve(&r)
		}
		if err != nil {
			p := problemOf(err)
			p.Detail = r.reword(p.Detail)
			p.NotStored = r.unsent && p.Code == queueapi.Unavailable
			p.send(w)
		}
	}
}
