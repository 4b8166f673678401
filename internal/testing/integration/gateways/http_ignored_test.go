//go:build ci || processes

package gateways_test

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestEachIgnoredHeaderIsReported(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		queries := []string{"priority=9&id=a&ttl=1h", "header=fanfold.priority:9&header=fanfold.id:b&header=fanfold.ttl:1h"}
		for _, query := range queries {
			warning := s.publish(1, query, "job").Warning
			for _, what := range []string{"the priority", "the id", "the time to live"} {
				if !strings.Contains(warning, "ignores "+what) {
					s.T.Errorf("%s has the warning %q, without %s", query, warning, what)
				}
			}
		}
		s.want(1, "PUT /v1/queues/q", `{"priorities":true,"dedup_window":"5m","ttl_headers":true}`, http.StatusOK)
		s.Pass(time.Second)
		for _, query := range queries {
			if warning := s.publish(1, query, "job").Warning; warning != "" {
				s.T.Errorf("%s has the warning %q", query, warning)
			}
		}
	})
}
