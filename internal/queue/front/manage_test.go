package front_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/front"
)

// specOf is a queue as SQS and AMQP make them.
func specOf(name string) front.Spec {
	return front.Spec{Queue: front.Queue{Topic: name, Group: name}, Partitions: 1, NoDeadLetters: true, Deliveries: new(-1), Backoff: new(time.Duration(0))}
}

func BenchmarkCreateAndDelete(b *testing.B) {
	for _, others := range []int{0, 300} {
		b.Run(fmt.Sprintf("queues=%d", others), func(b *testing.B) {
			s := open(b).Queues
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
				_, err = s.Delete(b.Context(), anybody, spec.Queue, true)
				must(b, err)
			}
			b.ReportMetric(float64(creating.Nanoseconds())/float64(b.N), "ns/create")
		})
	}
}

// The filter that makes a deletion fast must still find all that depends on the topic.
func TestDeleteSeesWhoNeedsTheTopic(t *testing.T) {
	s := open(t).Queues
	second, dying := specOf("shared"), specOf("dying")
	second.Group, dying.NoDeadLetters, dying.DeadLetterQueue = "second", false, "target"
	for _, spec := range []front.Spec{specOf("shared"), second, specOf("target"), dying} {
		_, err := s.Create(t.Context(), anybody, spec)
		must(t, err)
	}
	for _, needed := range []string{"shared", "target"} {
		_, err := s.Delete(t.Context(), anybody, specOf(needed).Queue, true)
		wantKind(t, err, front.Conflict)
	}
	for _, name := range []string{"dying", "target"} {
		_, err := s.Delete(t.Context(), anybody, specOf(name).Queue, true)
		must(t, err)
	}
}
