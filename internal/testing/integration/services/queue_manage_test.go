//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// specOf is a queue as SQS and AMQP make them.
func specOf(name string) queuewire.Spec {
	return queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}, Partitions: 1, NoDeadLetters: true, Configs: map[string]string{setting.Deliveries: "-1", setting.Backoff: "0"}}
}

func BenchmarkCreateAndDelete(b *testing.B) {
	for _, others := range []int{0, 300} {
		b.Run(fmt.Sprintf("queues=%d", others), func(b *testing.B) {
			s := startWithQueue(b).Queues
			for i := range others {
				_, err := s.Create(b.Context(), anybody, specOf(fmt.Sprint("other", i)))
				must(b, err)
			}
			var creating time.Duration
			for b.Loop() {
				began, spec := time.Now(), specOf("new")
				_, err := s.Create(b.Context(), anybody, spec)
				must(b, err)
				creating += time.Since(began)
				_, err = s.Delete(b.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: spec.Queue, Topics: queuewire.DeleteTopics}})
				must(b, err)
			}
			b.ReportMetric(float64(creating.Nanoseconds())/float64(b.N), "ns/create")
		})
	}
}

// The filter that makes a deletion fast must still find all that depends on the topic.
func TestDeleteSeesWhoNeedsTheTopic(t *testing.T) {
	t.Parallel()
	node := startWithQueue(t)
	s := node.Queues
	second, dying := specOf("shared"), specOf("dying")
	second.Group, dying.NoDeadLetters, dying.DeadLetterQueue = "second", false, "target"
	for _, spec := range []queuewire.Spec{specOf("shared"), second, specOf("target"), dying} {
		_, err := s.Create(t.Context(), anybody, spec)
		must(t, err)
	}
	gate := node.Broker.Gate(queue.Internal{})
	client, err := kgo.NewClient(kgo.SeedBrokers(queue.ThisNode), kgo.Dialer(func(_ context.Context, _, address string) (net.Conn, error) { return gate.Dial(anybody, address) }))
	must(t, err)
	defer client.Close()
	req := kmsg.NewPtrListGroupsRequest()
	queuewire.GroupFilter{Topics: []string{"target"}}.Set(&req.UnknownTags)
	listed, err := req.RequestWith(t.Context(), client)
	must(t, err)
	if g := listed.Groups; len(g) != 2 || g[0].Group != "dying" || g[1].Group != "target" {
		t.Errorf("the groups of the topic are %+v", g)
	}
	for _, needed := range []string{"shared", "target"} {
		_, err := s.Delete(t.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: specOf(needed).Queue, Topics: queuewire.DeleteTopics}})
		wantKind(t, err, queueapi.Conflict)
	}
	for _, name := range []string{"dying", "target"} {
		_, err := s.Delete(t.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: specOf(name).Queue, Topics: queuewire.DeleteTopics}})
		must(t, err)
	}
}
