//go:build ci

package broker

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol/record"
)

// words is a machine that keeps the newest value of each key.
type words map[string]string

func (w words) Replay(_ *record.Header, r *record.Record) error {
	w[string(r.Key)] = string(r.Value)
	return nil
}
func (w words) Activate(time.Time, *machine.Effects) {}
func (w words) Tick(time.Time, *machine.Effects)     {}
func (w words) Deadline() (at time.Time, ok bool)    { return at, false }
func (w words) Delay(time.Duration)                  {}

// wordReply takes an answer.
type wordReply chan any

func (r wordReply) Answered(answer any)     { r <- answer }
func (r wordReply) Refused(err *kerr.Error) { r <- err }

// Coordinators of another kind need a topic and a machine. They live beside those of
// groups, and their state outlasts the server.
func TestCoordinatorsOfAnotherKind(t *testing.T) {
	const topic = "__share_group_state"
	node := newTestNode(t)
	node.static["offsets.topic.num.partitions"] = "2"
	node.topic("orders", 4, nil)
	kind := coordinators.Kind[words]{
		Topic: topic, MaxBatchBytes: 1 << 20,
		Create: func(*configs.Settings) cluster.TopicSpec {
			return cluster.TopicSpec{Partitions: 3, ReplicationFactor: 3, Configs: map[string]string{"cleanup.policy": "delete", "retention.ms": "-1"}}
		},
		Shard: func() shard.Config[words] {
			return shard.Config[words]{
				New: func() words { return words{} }, Holds: "words",
				Batches: prometheus.NewCounter(prometheus.CounterOpts{}), Records: prometheus.NewCounter(prometheus.CounterOpts{}),
			}
		},
	}
	ask := func(c *coordinators.Runner[words], key string, f func(w words, t machine.Token, out *machine.Effects)) any {
		r := make(wordReply, 1)
		c.Shards.Submit(key, shard.Request[words]{Token: r, Step: func(w words, _ time.Time, out *machine.Effects) { f(w, r, out) }})
		return <-r
	}
	get := func(w words, t machine.Token, out *machine.Effects) { out.Answer(t, w["k"]) }
	for _, before := range []string{"", "v"} {
		t.Run("with "+before, func(t *testing.T) {
			s := testServer(t, node, Config{})
			c := coordinators.NewRunner(coordinators.Config{Host: s.host, Node: &s.node, Peers: s.peers}, kind)
			s.host.Go(c.Run)
			if at, err := c.CoordinatorOf(t.Context(), "k"); err != nil || at.ID != 1 {
				t.Fatalf("coordinator: %v, %v", at, err)
			}
			if got := ask(c, "k", get); got != before {
				t.Errorf("it has %v, want %q", got, before)
			}
			if got := ask(c, "k", func(w words, t machine.Token, out *machine.Effects) {
				w["k"] = "v"
				out.Commit(machine.Record{Key: []byte("k"), Value: []byte("v")})
				get(w, t, out)
			}); got != "v" {
				t.Errorf("answered %v", got)
			}
			client := dial(t, s)
			findGroup(t, client, "g")
			wantCode(t, "commit of a group", commit(client, "g", 1), nil)
		})
	}
	made := node.Image().Topic(topic)
	if made == nil || !made.Internal || len(made.Partitions) != 3 || made.Configs["max.message.bytes"] != "1048576" || made.Configs["retention.ms"] != "-1" {
		t.Errorf("the topic is %+v", made)
	}
}
