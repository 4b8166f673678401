//go:build ci || processes

package gateways_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestBatchesWaitForALeaderTogether(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"replicas":1}`, func(s *apiRig) {
		away := s.Node(1).Local().Image().Topic("q").Partitions[0].Replicas[0].Node
		must(s.T, s.Node(away).Stop())
		s.Pass(10 * time.Second)
		body, began := `{"messages":[{"value":"`+strings.Repeat("x", 900_000)+`"}]}`, time.Now()
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() { s.want(away%3+1, "POST /v1/topics/q/batch", body, http.StatusServiceUnavailable) })
		}
		all.Wait()
		if took := time.Since(began); took > 11*time.Second {
			s.T.Errorf("the batches have waited for each other's memory: %v", took)
		}
		s.Mend()
	})
}
