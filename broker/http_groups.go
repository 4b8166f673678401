package broker

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/web/keda"
	"github.com/fanfold/fanfold/protocol"
)

// The advice for groups over HTTP: for programs as JSON, and for KEDA. Any node answers. It
// is on the port of the metrics, because who may read the one may read the other, and
// because monitoring and KEDA are let in at the same place.

// adviceWithin is how long a request for advice may take.
const adviceWithin = 5 * time.Second

// ServeGroups adds the advice for the groups of a server. Until then it is not available.
func (h *HTTPServer) ServeGroups(s *Server) { h.groups.Store(s) }

// routeGroups adds the routes.
func (h *HTTPServer) routeGroups(mux *http.ServeMux) {
	mux.Handle("GET /v1/groups/{group}/advice", h.guard(http.HandlerFunc(h.groupAdvice)))
	mux.Handle("POST "+keda.Path, h.guard(&keda.Scaler{Done: h.closing, Advice: func(ctx context.Context, group string) (*advice.Advice, error) {
		b, err := h.advice(ctx, group)
		if errors.Is(err, kerr.GroupIDNotFound) {
			return nil, keda.ErrNoGroup
		}
		if err != nil {
			_, text := protocol.ErrorOf(err)
			return nil, errors.New(text)
		}
		var a advice.Advice
		err = json.Unmarshal(b, &a)
		return &a, err
	}}))
}

func (h *HTTPServer) advice(ctx context.Context, group string) ([]byte, error) {
	s := h.groups.Load()
	if s == nil {
		return nil, noCoordinator("the node is starting")
	}
	ctx, cancel := context.WithTimeout(ctx, adviceWithin)
	defer cancel()
	return s.adviceFor(ctx, group)
}

func (h *HTTPServer) groupAdvice(w http.ResponseWriter, r *http.Request) {
	b, err := h.advice(r.Context(), r.PathValue("group"))
	code := http.StatusOK
	if err != nil {
		code = http.StatusServiceUnavailable
		if errors.Is(err, kerr.GroupIDNotFound) {
			code = http.StatusNotFound
		}
		_, text := protocol.ErrorOf(err)
		b, _ = json.Marshal(map[string]string{"error": text}) // texts can be encoded
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = io.WriteString(w, string(b)+"\n") // it does not matter if the client has left
}
