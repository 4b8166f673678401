package broker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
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
		_, err := s.groups.coordinatorOf(t.Context(), "workers")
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
	_, err := s.groups.coordinatorOf(t.Context(), "a/b c")
	must(t, err)
	wantCode(t, "produce", producedPartition(t, c.ask(produceRequest("orders", 0, -1, testBatch(t, "a", "b", "c")))).ErrorCode, nil)
	commit := commitOf("a/b c", 1)
	commit.Topics[0].Partitions[0].Partition = 0
	wantCode(t, "commit", c.ask(commit).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, nil)
	s.advice.look()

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

// peersNode leads nothing: node 2 leads all partitions, and answers as it is told.
type peersNode struct {
	*testNode
	answer func(request []byte) ([]byte, error)
}

func (n *peersNode) Leader([16]byte, int32) Leadership {
	return Leadership{Node: 2, InSync: []int32{2}}
}

func (n *peersNode) Ask(_ int32, request []byte, done func([]byte, error)) { done(n.answer(request)) }

func (n *peersNode) AnswerPeers(func([]byte, func([]byte, error))) {}

// Another node that coordinates a group is asked. If it does not know the question, the
// answer says so.
func TestAdviceOfAnotherNode(t *testing.T) {
	node := newTestNode(t)
	node.topic(offsetsTopic, 1, nil)
	peers := &peersNode{testNode: node}
	s := newServer(Config{}.withDefaults())
	defer s.cancel()
	s.node = peers
	peers.answer = func(request []byte) ([]byte, error) {
		if request[0] != leaderAdvice || string(request[1:]) != "g" {
			return nil, fmt.Errorf("asked %q", request)
		}
		return append([]byte{shareAnswered}, `{"group":"g"}`...), nil
	}
	if b, err := s.adviceFor(t.Context(), "g"); err != nil || string(b) != `{"group":"g"}` {
		t.Errorf("%s, %v", b, err)
	}
	peers.answer = func([]byte) ([]byte, error) { return encodeShareAnswer(noSuchGroup("g")), nil }
	if _, err := s.adviceFor(t.Context(), "g"); err == nil || !strings.Contains(err.Error(), "no group") {
		t.Errorf("a group that does not exist: %v", err)
	}
	peers.answer = func([]byte) ([]byte, error) { return nil, errPeerMessage }
	if _, err := s.adviceFor(t.Context(), "g"); err == nil || !strings.Contains(err.Error(), "node 2 coordinates the group") || !strings.Contains(err.Error(), "older version") {
		t.Errorf("an older node: %v", err)
	}
}

// The leaders of a share group's partitions tell what they know of it. If one does not, the
// advice says so.
func TestAdviceGathersLeaders(t *testing.T) {
	node := newTestNode(t)
	jobs := node.topic("jobs", 2, nil)
	peers := &peersNode{testNode: node}
	s := newServer(Config{}.withDefaults())
	defer s.cancel()
	s.node = peers
	use := group.Usage{GroupInfo: group.GroupInfo{ID: "g\xff", Kind: kindShare}, Begun: []stored.ShareTopicPartitions{
		{ShareTopic: stored.ShareTopic{ID: jobs.ID, Name: "jobs"}, Partitions: []int32{0, 1}},
	}}
	gather := func() ([]advice.LeaderReading, string) {
		r := &adviceRound{adviser: s.advice, ctx: t.Context(), image: node.Image(), now: time.Now()}
		r.askLeaders([]group.Usage{use})
		return r.leaders(&use, &advised{})
	}
	peers.answer = func(request []byte) ([]byte, error) {
		if !bytes.Equal(request, encodeQueuesAsk(1)) {
			return nil, fmt.Errorf("asked %q", request)
		}
		return json.Marshal([]queueReport{
			{Group: []byte("g\xff"), Topic: jobs.ID[:], Partitions: []int32{0, 1}, LeaderReading: advice.LeaderReading{Ready: 7, Done: 3, Busy: []uint64{1 << 63}}},
			{Group: []byte("other"), Topic: jobs.ID[:], Partitions: []int32{0, 1}, LeaderReading: advice.LeaderReading{Ready: 100}},
		})
	}
	if all, missing := gather(); missing != "" || len(all) != 1 || all[0].Node != 2 || all[0].Ready != 7 || all[0].Done != 3 || all[0].Busy[0] != 1<<63 {
		t.Errorf("%+v, %q", all, missing)
	}
	peers.answer = func([]byte) ([]byte, error) { return nil, errPeerMessage }
	if all, missing := gather(); len(all) != 0 || !strings.Contains(missing, "node 2 does not tell") {
		t.Errorf("an older node: %+v, %q", all, missing)
	}
}

// Requests of other nodes about advice are told apart from those about transactions.
func TestAdviceForAnotherNode(t *testing.T) {
	node := newTestNode(t)
	node.topic(offsetsTopic, 1, nil)
	s := testServer(t, node, Config{})
	for name, request := range map[string][]byte{"queues": encodeQueuesAsk(2), "a group": append([]byte{leaderAdvice}, "g"...)} {
		done := make(chan error, 1)
		s.answerPeer(request, func(_ []byte, err error) { done <- err })
		if err := <-done; err != nil {
			t.Errorf("a question about %s: %v", name, err)
		}
	}
}
