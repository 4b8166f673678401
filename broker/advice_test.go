//go:build ci

package broker

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
)

// adviceOf asks for advice over Kafka's protocol.
func adviceOf(t *testing.T, c *testClient, group string) (a advice.Advice, code int16) {
	t.Helper()
	g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
	g.GroupID, g.Topics = group, []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{}
	queuewire.Advise(&g.UnknownTags)
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = append(req.Groups, g)
	got := ask[*kmsg.DescribeShareGroupOffsetsResponse](c, 1, req).Groups[0]
	if got.ErrorCode == 0 {
		must(t, json.Unmarshal(queuewire.AdviceOf(&got.UnknownTags), &a))
	}
	return a, got.ErrorCode
}

// A worker that does 2 jobs a second gets 4 a second: the broker notices, and says how many
// workers are needed. When it is gone, the broker says that, too.
func TestAdviceForAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.static["share.coordinator.state.topic.num.partitions"] = "1"
		node.static["offsets.topic.num.partitions"] = "1"
		topic, s := node.topic("jobs", 1, nil), pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		_, err := s.groups.CoordinatorOf(t.Context(), "workers")
		must(t, err)
		if _, code := adviceOf(t, c, "workers"); code != kerr.GroupIDNotFound.Code {
			t.Errorf("a group that does not exist: %d", code)
		}
		a := &sharer{testClient: c, topic: topic.ID, member: "a"}
		a.beat(0)
		if now, _ := adviceOf(t, c, "workers"); now.State != advice.Watching || now.Consumers != 1 || now.Needed != 1 {
			t.Errorf("at first: %+v", now)
		}
		a.fetch(1)
		began, last := time.Now(), int64(-1)
		for second := range 180 {
			wantCode(t, "produce", producedPartition(t, c.ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d")))).ErrorCode, nil)
			for range 2 {
				var done []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch
				if last >= 0 {
					done = append(done, accept(last, last))
				}
				for offset := range acquired(t, a.fetch(1, done...)) {
					last = offset
				}
				time.Sleep(time.Until(began.Add(time.Duration(2*second+1) * 500 * time.Millisecond)))
			}
			if second%5 == 0 {
				a.beat(1)
			}
			time.Sleep(time.Until(began.Add(time.Duration(second+1) * time.Second)))
		}
		now, _ := adviceOf(t, c, "workers")
		if now.State != advice.Growing || now.Consumers != 1 || now.Needed < 3 || now.Needed > 5 || now.Arriving < 3.5 || now.Arriving > 4.5 ||
			now.Waiting < 100 || now.Processing == nil || *now.Processing > 1 || now.Type != "share" || len(now.Topics) != 1 {
			t.Errorf("%+v", now)
		}
		a.beat(-1)
		time.Sleep(time.Minute)
		if now, _ := adviceOf(t, c, "workers"); now.State != advice.Nobody || !strings.HasPrefix(now.Text, "Start ") {
			t.Errorf("nobody is there: %+v", now)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// The advice is in /metrics and at /v1, and groups that read by offset get some, too.
func TestAdviceOverHTTP(t *testing.T) {
	node := newTestNode(t)
	node.topic("orders", 2, nil)
	registry := prometheus.NewRegistry()
	s := testServer(t, node, Config{Registerer: registry})
	c := dial(t, s)
	_, err := s.groups.CoordinatorOf(t.Context(), "a/b c")
	must(t, err)
	wantCode(t, "produce", producedPartition(t, c.ask(produceRequest("orders", 0, -1, testBatch(t, "a", "b", "c")))).ErrorCode, nil)
	commit := commitOf("a/b c", 1)
	commit.Topics[0].Partitions[0].Partition = 0
	wantCode(t, "commit", c.ask(commit).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, nil)
	s.queues.Adviser.Look()

	h, err := ListenHTTP(t.Context(), "127.0.0.1:0", registry, slog.New(slog.DiscardHandler))
	must(t, err)
	get := getter(t, h)
	const path = "/v1/groups/a%2Fb%20c/advice"
	if code, body := get(path); code != 503 || !strings.Contains(body, "starting") {
		t.Errorf("before there is a server: %d %s", code, body)
	}
	h.ServeGroups(s)
	code, body := get(path)
	var now advice.Advice
	if err := json.Unmarshal([]byte(body), &now); err != nil || code != 200 || now.State != advice.Nobody || now.Waiting != 2 || now.Partitions != 2 || now.Group != "a/b c" {
		t.Errorf("%d %s, %v", code, body, err)
	}
	eventually(t, "the coordinator of another group has begun", func() bool { code, _ := get("/v1/groups/none/advice"); return code != 503 })
	if code, body := get("/v1/groups/none/advice"); code != 404 || !strings.Contains(body, `"error":"there is no group`) {
		t.Errorf("a group that does not exist: %d %s", code, body)
	}
	_, metrics := get("/metrics")
	for _, line := range []string{
		`fanfold_group_state{group="a/b c",state="nobody",type="classic"} 1`,
		`fanfold_group_consumers_needed{group="a/b c",type="classic"} 1`,
		`fanfold_group_waiting_records{group="a/b c",type="classic"} 2`,
	} {
		if !strings.Contains(metrics, line+"\n") {
			t.Errorf("/metrics has no line %s", line)
		}
	}
	must(t, h.Close(t.Context()))
}
