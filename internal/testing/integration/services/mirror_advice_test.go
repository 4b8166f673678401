//go:build ci || processes

package services_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/queue/advice"
)

// wantAdvice checks the target's advice for a group, after enough time for its state to settle.
func (r *mirrorRig) wantAdvice(group string, state advice.State, needed int, text string) {
	r.t.Helper()
	r.target.Pass(50 * time.Second)
	all, failures, err := admin.AdviseGroups(r.t.Context(), r.target.Client, []string{group})
	must(r.t, failures.First(err))
	if a := all[0]; a.State != state || a.Needed != needed || !strings.Contains(a.Text, text) {
		r.t.Errorf("group %s is %s and needs %d (%s), want %s and %d (%s)", group, a.State, a.Needed, a.Text, state, needed, text)
	}
}

func TestNoAdviceForAGroupAtTheSource(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b", "c"))
		commitAt(r.source, "moves", 1)
		commitAt(r.source, "stays", 1)
		member := r.source.Connect(kgo.ConsumerGroup("moves"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		stop := r.run(r.config())
		r.awaitGroup("stays", mirrorwire.Ready)
		r.wantAdvice("moves", advice.Mirrored, 0, "has not moved")

		commitAt(r.target, "local", 1)
		r.wantAdvice("local", advice.Nobody, 1, "Start 1 consumer")

		commitAt(r.target, "moves", 2)
		r.wantAdvice("moves", advice.Mirrored, 0, "stop its consumers there")
		member.Close()
		r.wantAdvice("moves", advice.Nobody, 1, "Start 1 consumer")

		stop()
		r.wantAdvice("stays", advice.Mirrored, 0, "has stopped at the source")
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "orders")
		must(t, err)
		r.wantAdvice("stays", advice.Nobody, 1, "Start 1 consumer")
	})
}

func TestNoAdviceForAQueueOnAMirror(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		must(t, write(r.source.Client, t, "jobs", 0, "a", "b"))
		r.run(r.config())
		r.wantAdvice("jobs", advice.Mirrored, 0, "mirror promote") // the queue does not exist here yet
		r.target.Call(http.MethodPut, "queues/jobs", "{}")
		r.wantAdvice("jobs", advice.Mirrored, 0, "mirror promote")
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "jobs")
		must(t, err)
		r.wantAdvice("jobs", advice.Nobody, 1, "Start 1 consumer")
	})
}

func TestNoAdviceForAGroupThatStaysAtTheSourceOfAPromotedTopic(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b", "c"))
		commitAt(r.source, "billing", 1)
		member := r.source.Connect(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		r.run(r.config())
		r.awaitSame("orders", 3)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "orders")
		must(t, err)
		r.wantAdvice("billing", advice.Mirrored, 0, "has not moved")
		member.Close()
		r.wantAdvice("billing", advice.Nobody, 1, "Start 1 consumer")
	})
}

func TestAdviceForAGroupThatMovesWhileNoMirrorRuns(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b", "c"))
		commitAt(r.source, "billing", 1)
		stop := r.run(r.config())
		r.awaitGroup("billing", mirrorwire.Ready)
		stop()
		r.wantAdvice("billing", advice.Mirrored, 0, "has stopped at the source")
		commitAt(r.target, "billing", 2)
		r.wantAdvice("billing", advice.Nobody, 1, "Start 1 consumer")
	})
}
