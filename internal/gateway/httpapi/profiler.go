package httpapi

import (
	"bytes"
	"io"
	"net/http"
	"runtime/pprof"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// longestProfile is in seconds. It is as long as the longest poll, for which the port's time limits leave room.
const longestProfile = int64(queueapi.MaxWait / time.Second)

// NewProfiler returns the handler of Go's profiles. They show what all users do, so only administrators get them.
//
// It does not use net/http/pprof. That adds routes without a login to http.DefaultServeMux of each program
// that imports this module, and it shows the command line, which may have passwords.
func NewProfiler(queues *queueapi.Service, anonymous gateway.Anonymous, closing <-chan struct{}, version func() queuewire.BrokerVersion) http.Handler {
	a := &api{queues: queues, anonymous: anonymous, version: version}
	mux := http.NewServeMux()
	mux.Handle("GET /debug/pprof/profile", a.profiler("seconds", func(r *request, to io.Writer) error { return r.profileCPU(to, closing) }))
	mux.Handle("GET /debug/pprof/{name...}", a.profiler("debug", (*request).profileByName))
	return mux
}

func (a *api) profiler(parameter string, write func(*request, io.Writer) error) http.Handler {
	return a.handler(&route{query: []string{parameter}, serve: func(r *request) error {
		if err := r.queues.Allow(r.caller, queueapi.Need{Op: queueapi.OpAlterCluster}); err != nil {
			return err
		}
		var profile bytes.Buffer
		if err := write(r, &profile); err != nil {
			return err
		}
		r.send(http.StatusOK, http.DetectContentType(profile.Bytes()), profile.Bytes())
		return nil
	}})
}

func (r *request) profileCPU(to io.Writer, closing <-chan struct{}) error {
	seconds := r.number("seconds", r.text("seconds"), longestProfile, 1, longestProfile)
	if r.wrong != nil {
		return r.wrong
	}
	if err := pprof.StartCPUProfile(to); err != nil {
		return refuse(queueapi.Conflict, "%v; try again when that profile has ended", err)
	}
	defer pprof.StopCPUProfile()
	select {
	case <-time.After(time.Duration(seconds) * time.Second):
	case <-r.http.Context().Done():
	case <-closing:
	}
	return nil
}

func (r *request) profileByName(to io.Writer) error {
	name, form := r.http.PathValue("name"), r.number("debug", r.text("debug"), 0, 0, 2)
	if r.wrong != nil {
		return r.wrong
	}
	if name != "heap" && name != "allocs" && name != "goroutine" {
		return refuse(queueapi.NotFound, "the profiles below /debug/pprof/ are profile (of the CPU), heap, allocs and goroutine")
	}
	return pprof.Lookup(name).WriteTo(to, int(form))
}
