package web

import (
	"net/http"
	"path"
	"strings"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/fanfold/fanfold/internal/web/keda"
)

// routes returns everything that the port serves.
func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()

	// Open to everybody, because the probes of an orchestrator have no credentials.
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { writeText(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", s.ready)

	// For those who may describe the cluster.
	mux.Handle("GET /metrics", s.guard(promhttp.HandlerFor(s.registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: 4, ErrorHandling: promhttp.ContinueOnError, // if one metric fails, the others are still shown
	})))
	mux.Handle("GET /v1/groups/{group}/advice", s.guard(http.HandlerFunc(s.groupAdvice)))
	mux.Handle("POST "+keda.Path, s.guard(&keda.Scaler{Done: s.closing, Advice: s.adviceForKEDA}))

	// The APIs check logins and rights themselves. They get wrong paths too, so that those errors have their form.
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case s.hasStaleUsers() && !isMonitoring(r.URL.Path) && s.turnAway(w, r):
		case isOfAPI(r.URL.Path):
			if !s.turnAway(w, r) {
				s.serveAPI(s.api.Load(), w, r)
			}
		case strings.HasPrefix(r.URL.Path+"/", "/api/"):
			s.serveAPI(s.management.Load(), w, r)
		case strings.HasPrefix(r.URL.Path, "/debug/pprof/"):
			s.serveProfiler(w, r)
		default:
			s.serveOthers(mux, w, r)
		}
	})
}

func (s *Server) serveProfiler(w http.ResponseWriter, r *http.Request) {
	if profiler := s.profiler.Load(); profiler != nil {
		(*profiler).ServeHTTP(w, r)
		return
	}
	writeText(w, http.StatusNotFound, "profiles need a node that has started with http.profiler.enable=true")
}

// serveOthers gives a request to the port's own routes, or else to the console. That too checks logins itself.
func (s *Server) serveOthers(own http.Handler, w http.ResponseWriter, r *http.Request) {
	switch console, p := s.console.Load(), path.Clean(r.URL.Path); {
	case isMonitoring(p) || strings.HasPrefix(p, "/v1/") || strings.HasPrefix(p+"/", keda.Path):
		own.ServeHTTP(w, r)
	case console != nil:
		(*console).ServeHTTP(w, r)
	case p == "/" && s.node.Load() == nil:
		s.ready(w, r) // it says what the node waits for
	default:
		http.NotFound(w, r)
	}
}

// isMonitoring reports whether a path is that of a health check or of the metrics.
func isMonitoring(p string) bool { return p == "/healthz" || p == "/readyz" || p == "/metrics" }

// isOfAPI reports whether a path is below /v1, and is not that of the advice.
func isOfAPI(p string) bool {
	if p != "/v1" && !strings.HasPrefix(p, "/v1/") {
		return false
	}
	return !strings.HasSuffix(p, "/advice") || !strings.HasPrefix(path.Clean(p), "/v1/groups/")
}
