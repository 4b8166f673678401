package web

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

// Any node answers with the advice for a group: as JSON for programs, and as gRPC for KEDA. The
// advice shares the port and the login of the metrics, because the same monitoring reads both.

// adviceWithin is how long a request for advice may take.
const adviceWithin = 5 * time.Second

func (s *Server) adviceForKEDA(ctx context.Context, group string) (*advice.Advice, error) {
	b, err := s.advice(ctx, group)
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
}

func (s *Server) advice(ctx context.Context, group string) ([]byte, error) {
	broker := s.broker.Load()
	if broker == nil {
		return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "the node is starting")
	}
	ctx, cancel := context.WithTimeout(ctx, adviceWithin)
	defer cancel()
	return (*broker).Advice(ctx, group)
}

func (s *Server) groupAdvice(w http.ResponseWriter, r *http.Request) {
	b, err := s.advice(r.Context(), r.PathValue("group"))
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
