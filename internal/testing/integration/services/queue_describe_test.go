//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// takeTurns takes all turns that a caller gets for a topic, until the test calls the result.
func (g *queueRig) takeTurns(c queueapi.Caller, topic string) (release func()) {
	var ends []func()
	for {
		ctx, cancel := context.WithTimeout(g.T.Context(), time.Millisecond)
		_, end, err := g.service().Turn(ctx, c, topic)
		cancel()
		if err != nil {
			break
		}
		ends = append(ends, end)
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

func (g *queueRig) describeAtOnce(dead int64) {
	g.T.Helper()
	began := time.Now()
	s, err := g.service().State(g.T.Context(), anybody, g.queue)
	g.Must(err)
	if took := time.Since(began); *s.Dead != dead || s.State != "Empty" || took > time.Second { // the time is virtual
		g.T.Errorf("%d dead letters and the state %q after %v, want %d", *s.Dead, s.State, took, dead)
	}
}

func TestDescribeWaitsForNoOtherQueue(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a")
		g.kill("a")
		defer g.takeTurns(anybody, "slow")()
		g.describeAtOnce(1)

		g.queue = queueapi.Queue{Topic: "healthy", Group: "healthy"}
		g.create(queuewire.Spec{Queue: g.queue})
		for i := range 30 { // now no turn is left
			defer g.takeTurns(queueapi.Caller{Principal: principal.User(fmt.Sprint("user", i))}, "slow")()
		}
		g.describeAtOnce(0)
	})
}

func TestNodeTellsTheMembersThatKafkasRequestTells(t *testing.T) {
	t.Parallel()
	s := startWithQueue(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	_, err := s.Queues.Publish(ctx, anybody, q.Topic, []queueapi.Message{{}})
	must(t, err)
	worker, err := kgo.NewClient(kgo.SeedBrokers(s.Advertised["PLAINTEXT"]), kgo.ShareGroup(q.Group), kgo.ConsumeTopics(q.Topic))
	must(t, err)
	defer worker.Close()
	must(t, worker.PollRecords(ctx, 1).Err())
	want := describeWith(t, connect(t, s, admin.Options{}), q)
	got, err := s.Queues.State(ctx, anybody, q)
	must(t, err)
	if len(got.Members) != 1 || got.State != want.State || !reflect.DeepEqual(got.Members, want.Members) {
		t.Errorf("the group is %s with %+v, want %s with %+v", got.State, got.Members, want.State, want.Members)
	}
}
