package adviser

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/testing/queuerig"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// idleService is the service of a node that is alone, and has no workers.
type idleService struct {
	Service
	asked int // about how many queues the register was asked
}

func (*idleService) OtherNodes() []int32 { return nil }

func (s *idleService) Workers(_ context.Context, queues []register.Queue) register.Roll {
	s.asked += len(queues)
	return register.Roll{}
}

func newAdviser(t *testing.T, n queuerig.Node) *Adviser {
	rig := queuerig.New(t, n)
	hub := sharehub.New(sharehub.Config{})
	t.Cleanup(hub.Close)
	return New(Config{Host: rig.Host, Node: n, Peers: rig.Peers, Groups: rig.Groups, Hub: hub, Service: &idleService{}})
}

// peersNode leads nothing: node 2 leads all partitions, and answers as it is told.
type peersNode struct {
	*node.Node
	answer func(request []byte) ([]byte, error)
}

func (n *peersNode) Leader([16]byte, int32) node.Leadership {
	return node.Leadership{Node: 2, InSync: []int32{2}}
}

func (n *peersNode) Ask(_ int32, request []byte, done func([]byte, error)) { done(n.answer(request)) }

// Another node that coordinates a group is asked. If it does not know the question, the
// answer says so.
func TestAdviceOfAnotherNode(t *testing.T) {
	peers := &peersNode{Node: queuerig.OpenNode(t)}
	a := newAdviser(t, peers)
	queuerig.CreateTopic(t, a.host, coordinators.OffsetsTopic, 1)
	peers.answer = func(request []byte) ([]byte, error) {
		if request[0] != byte(peercall.Advice) || string(request[1:]) != "g" {
			return nil, fmt.Errorf("asked %q", request)
		}
		return append(peercall.Success(), `{"group":"g"}`...), nil
	}
	if b, err := a.Advice(t.Context(), "g"); err != nil || string(b) != `{"group":"g"}` {
		t.Errorf("%s, %v", b, err)
	}
	peers.answer = func([]byte) ([]byte, error) { return peercall.Failure(noSuchGroup("g")), nil }
	if _, err := a.Advice(t.Context(), "g"); err == nil || !strings.Contains(err.Error(), "no group") {
		t.Errorf("a group that does not exist: %v", err)
	}
	peers.answer = func([]byte) ([]byte, error) { return nil, peercall.ErrMalformed }
	if _, err := a.Advice(t.Context(), "g"); err == nil || !strings.Contains(err.Error(), "node 2 coordinates the group") || !strings.Contains(err.Error(), "returned no advice") {
		t.Errorf("a node that refuses the call: %v", err)
	}
}

// The leaders of a share group's partitions tell what they know of it. If one does not, the
// advice says so.
func TestAdviceGathersLeaders(t *testing.T) {
	peers := &peersNode{Node: queuerig.OpenNode(t)}
	a := newAdviser(t, peers)
	jobs := queuerig.CreateTopic(t, a.host, "jobs", 2)
	use := group.Usage{GroupInfo: group.GroupInfo{ID: "g\xff", Kind: kindShare}, Begun: []stored.ShareTopicPartitions{
		{ShareTopic: stored.ShareTopic{ID: jobs.ID, Name: "jobs"}, Partitions: []int32{0, 1}},
	}}
	gather := func() ([]advice.LeaderReading, string) {
		r := &adviceRound{Adviser: a, ctx: t.Context(), image: peers.Image(), now: time.Now()}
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
	peers.answer = func([]byte) ([]byte, error) { return nil, peercall.ErrMalformed }
	if all, missing := gather(); len(all) != 0 || !strings.Contains(missing, "node 2 has not reported") {
		t.Errorf("an older node: %+v, %q", all, missing)
	}
}

// The register is asked once about an idle queue, and again when a leader reports a lease.
func TestAdviceLeavesIdleQueuesAlone(t *testing.T) {
	a := newAdviser(t, queuerig.OpenNode(t))
	service := a.service.(*idleService)
	uses := make([]group.Usage, 5000)
	for i := range uses {
		uses[i] = group.Usage{GroupInfo: group.GroupInfo{ID: fmt.Sprint(i), Kind: kindShare}, Begun: make([]stored.ShareTopicPartitions, 1)}
	}
	leased := map[queueOfNode]*queueReport{{Queue: register.Queue{Group: "7"}}: {LeaderReading: advice.LeaderReading{Leasing: true}}}
	for _, round := range []struct {
		reports map[queueOfNode]*queueReport
		want    int
	}{{nil, len(uses)}, {nil, 0}, {leased, 1}} {
		service.asked = 0
		r := &adviceRound{Adviser: a, queues: round.reports}
		r.askRegister(uses)
		for i := range uses {
			r.addWorkers(&advice.Reading{}, &uses[i], r.group(uses[i].ID))
		}
		if service.asked != round.want {
			t.Errorf("the register was asked about %d queues, want %d", service.asked, round.want)
		}
	}
}

// Requests of other nodes about advice are told apart from those about transactions.
func TestAdviceForAnotherNode(t *testing.T) {
	a := newAdviser(t, queuerig.OpenNode(t))
	queuerig.CreateTopic(t, a.host, coordinators.OffsetsTopic, 1)
	for name, request := range map[string][]byte{"queues": encodeQueuesAsk(2), "a group": append([]byte{byte(peercall.Advice)}, "g"...)} {
		done := make(chan error, 1)
		a.peers.Answer(request, func(_ []byte, err error) { done <- err })
		if err := <-done; err != nil {
			t.Errorf("a question about %s: %v", name, err)
		}
	}
}
