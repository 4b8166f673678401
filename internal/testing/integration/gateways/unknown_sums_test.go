//go:build ci

package gateways_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// measuredWithin is long enough for elections, and for the coordinators to load and measure their groups.
const measuredWithin = 45 * time.Second

var backlogQueue = admin.Queue{Topic: "q", Group: "q"}

// withBacklog runs a test on three nodes with consoles. Queue q has 10 jobs in each of three partitions, and consumer
// group g has read none of them.
func withBacklog(t *testing.T, replicas int16, static map[string]string, test func(*apiRig)) {
	t.Helper()
	cfg := simtest.Config{Seed: 1, Nodes: 3, HTTP: true, Metrics: true, Static: static, Trace: simtest.NewTrace(io.Discard)}
	cfg.Adjust = func(cfg *server.Config) {
		cfg.Console.Enabled = true
		cfg.Console.Anonymous = true
	}
	simrig.Run(t, cfg, func(r *simrig.Rig) {
		s := &apiRig{r, r.NewHTTPClient(1)}
		defer s.client.Close()
		r.Client = r.Connect()
		_, err := r.Client.Admin.CreateTopic(r.T.Context(), 3, replicas, nil, "q")
		r.Must(err)
		s.want(1, "PUT /v1/queues/q", `{}`, http.StatusCreated)
		for i := range int32(30) {
			r.Must(r.Client.ProduceSync(r.T.Context(), &kgo.Record{Topic: "q", Partition: i % 3}).FirstErr())
		}
		r.Must(r.Client.Admin.CommitAllOffsets(r.T.Context(), "g", offsetAt("q", 0)))
		s.wantBacklogKnown()
		test(s)
		r.Mend()
		s.wantBacklogKnown()
	})
}

// console returns a page of a node's console.
func (s *apiRig) console(node int32, path string) page {
	s.T.Helper()
	host, _, _ := strings.Cut(s.Address(node), ":")
	transport := &http.Transport{DialContext: s.ClientHost(1).Dialer(), DisableKeepAlives: true}
	resp, err := transport.RoundTrip(newRequest(s.T, http.MethodGet, "http://"+host+":9094"+path, ""))
	s.Must(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	s.Must(err)
	return page{s.T, "GET " + path, resp.StatusCode, resp.Header, string(body)}
}

// wantOverview checks the backlog on a node's overview.
func (s *apiRig) wantOverview(node int32, figure string) {
	s.T.Helper()
	s.console(node, "/").want(http.StatusOK, ">"+figure+`<span class="sr"> Jobs ready`, ">"+figure+`<span class="sr"> Lag`)
}

func (s *apiRig) wantBacklogKnown() {
	s.T.Helper()
	s.Pass(2 * measuredWithin)
	s.wantOverview(1, "30")
	if waiting := s.Gauge("fanfold_group_waiting_records"); waiting != 60 {
		s.T.Errorf("the metrics have %v waiting records", waiting)
	}
	q, err := admin.DescribeQueue(s.T.Context(), s.Connect(), backlogQueue, false)
	if s.Must(err); q.Incomplete || q.Unfinished() != 30 {
		s.T.Errorf("the queue is %+v", q)
	}
}

func TestSumsAreUnknownWithoutOnePartition(t *testing.T) {
	withBacklog(t, 1, nil, func(s *apiRig) {
		ctx := s.T.Context()
		s.Must(s.Node(3).Stop())
		s.Pass(measuredWithin)
		s.wantOverview(1, "unknown")
		s.console(1, "/queues").want(http.StatusOK, "unavailable", `!20<span class="sr"> ready`)

		c := s.Connect()
		listed, err := admin.ListQueues(ctx, c)
		s.Must(err)
		described, err := admin.DescribeQueue(ctx, c, backlogQueue, false)
		s.Must(err)
		for _, q := range []*admin.QueueState{described, &listed[len(listed)-1]} {
			if !q.Incomplete || q.Ready != nil || q.Locked != nil || q.Oldest != nil {
				s.T.Errorf("the queue is %+v", q)
			}
		}
		var overHTTP struct{ Queues []json.RawMessage }
		s.get("/v1/queues", &overHTTP)
		if text := string(overHTTP.Queues[1]); !strings.Contains(text, `"ready":null`) || !strings.Contains(text, `"incomplete":true`) {
			s.T.Errorf("the HTTP API lists %s", text)
		}

		for _, name := range []string{"g", "q"} {
			g, err := admin.DescribeGroup(ctx, c, name, false)
			if s.Must(err); !g.Incomplete || g.Lag != 20 || g.Jobs != nil {
				s.T.Errorf("the group is %+v", g)
			}
			var a advice.Advice
			if s.get("/v1/groups/"+name+"/advice", &a); !a.Incomplete || a.Needed == 0 {
				s.T.Errorf("the advice is %+v", a)
			}
		}
		readers, err := admin.Readers(ctx, c, "q")
		if s.Must(err); len(readers) != 2 || readers[0].Backlog != nil || readers[1].Backlog != nil {
			s.T.Errorf("the topic's readers are %+v", readers)
		}
		for _, node := range []int32{1, 2} {
			for line := range strings.Lines(s.console(node, "/metrics").body) {
				isSum := strings.HasPrefix(line, "fanfold_group_waiting_records{") || strings.HasPrefix(line, "fanfold_share_records{")
				if isSum && !strings.Contains(line, "dlq.q") {
					s.T.Errorf("node %d has the metric %s", node, line)
				}
			}
		}
	})
}

func TestSumsAreKnownAgainAfterAFailover(t *testing.T) {
	withBacklog(t, 3, nil, func(s *apiRig) {
		s.Must(s.Node(3).Stop())
		s.Pass(measuredWithin)
		s.wantOverview(1, "30")
		s.console(1, "/").want(http.StatusOK, `>unknown<span class="sr"> Stored`)
	})
}

func TestSumsStayKnownWhileQueuesComeAndGo(t *testing.T) {
	withBacklog(t, 3, nil, func(s *apiRig) {
		for i := range 40 {
			s.want(1, fmt.Sprint("PUT /v1/queues/new", i), `{}`, http.StatusCreated)
			s.Pass(time.Second)
			s.wantOverview(1, "30")
		}
		_, err := s.Client.Admin.DeleteTopic(s.T.Context(), "new0") // this leaves a queue without its topic
		s.Must(err)
	})
}

// Each new leader has to load the queue's state before it can report the jobs.
func TestSumsAreNeverTooLowDuringARollingRestart(t *testing.T) {
	withBacklog(t, 3, nil, func(s *apiRig) {
		for _, n := range s.three() {
			for _, step := range []func() error{n.Stop, n.Start} {
				s.Must(step())
				for range 15 {
					s.Pass(time.Second)
					var a advice.Advice
					status, _ := s.client.Call(s.T.Context(), n.ID%3+1, http.MethodGet, "/v1/groups/q/advice", nil, &a)
					if status == http.StatusOK && !a.Incomplete && a.Waiting != 30 {
						s.T.Fatalf("the advice is %+v", a)
					}
				}
			}
		}
	})
}

func TestSumsAreUnknownWithoutACoordinator(t *testing.T) {
	withBacklog(t, 3, map[string]string{"offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "3"}, func(s *apiRig) {
		offsets := s.Node(1).Local().Image().Topic(coordinators.OffsetsTopic)
		if !slices.ContainsFunc([]int32{0, 1, 2}, func(p int32) bool { return offsets.Partitions[p].Replicas[0].Node == 3 }) {
			s.T.Fatal("node 3 is no coordinator, so this test shows nothing")
		}
		s.Must(s.Node(3).Stop())
		s.wantOverview(1, "unknown")
		s.Pass(measuredWithin)
		s.wantOverview(1, "unknown")
	})
}

func TestConsoleExplainsALostMajorityPromptly(t *testing.T) {
	withBacklog(t, 3, nil, func(s *apiRig) {
		s.Must(s.Node(2).Stop())
		s.Must(s.Node(3).Stop())
		began := time.Now() // the node is still in service
		s.console(1, "/overview/health").want(http.StatusOK, "The queues cannot be checked", "majority", "!0 queues")
		if took := time.Since(began); took > 6*time.Second {
			s.T.Errorf("the explanation took %v", took)
		}
		s.Pass(measuredWithin)
		s.wantOverview(1, "unknown")
		s.console(1, "/groups").want(http.StatusOK, "!There are no groups")
		began = time.Now()
		s.console(1, "/queues").want(http.StatusServiceUnavailable, "cannot reach a majority")
		s.console(1, "/queue?topic=q").want(http.StatusServiceUnavailable, "cannot reach a majority")
		if took := time.Since(began); took > 6*time.Second {
			s.T.Errorf("the pages of queues took %v", took)
		}
	})
}
