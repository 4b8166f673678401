//go:build ci || processes

package services_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/mirror"
)

func (r *mirrorRig) swapped() *mirrorRig {
	return &mirrorRig{t: r.t, source: r.target, target: r.source}
}

func (r *mirrorRig) planReversal(topics ...string) (*mirror.Mirror, *mirror.Reversal, error) {
	must(r.t, backup.Hold(r.t.Context(), r.target.Client))
	r.target.Pass(time.Second)
	m, err := mirror.New(r.t.Context(), r.config(topics...))
	must(r.t, err)
	plan, err := m.PlanReversal(r.t.Context())
	return m, plan, err
}

// reverse returns the replaced topics with their uncopied offsets, and the notes.
func (r *mirrorRig) reverse(topics ...string) (text string) {
	r.t.Helper()
	m, plan, err := r.planReversal(topics...)
	must(r.t, err)
	must(r.t, m.Reverse(r.t.Context(), plan, func(*mirror.Original) error { return nil }))
	for _, o := range plan.Topics {
		text += fmt.Sprintln("replaced", o.Topic, o.Uncopied, o.Missing)
	}
	return text + fmt.Sprintln("kept", plan.Kept) + strings.Join(plan.Notes, "\n")
}

func TestReverseReplacesOnlySupersededTopics(t *testing.T) {
	withMirrors(t, 3, func(t *testing.T, r *mirrorRig) {
		back := r.swapped()
		r.source.CreateTopic("orders", 2)
		must(t, write(r.source.Client, t, "orders", 1, "copied"))
		r.copyAll()
		wantParts(t, back.reverse(), "!replaced")
		r.promoteByForce()
		must(t, write(r.source.Client, t, "orders", 1, "late", "later"))
		r.source.CreateTopic("unrelated", 1)
		r.target.CreateTopic("unrelated", 1)

		wantParts(t, r.reverse(), "!replaced") // the clusters are mixed up
		wantParts(t, back.reverse(), "replaced orders [{1 1 3}]", "kept [unrelated]")
		wantParts(t, back.reverse(), "!replaced")
		if write(r.source.Connect(), t, "orders", 0, "forgotten") == nil {
			t.Error("the replaced topic accepts a producer")
		}
		back.run(back.config("orders"))
		back.awaitSame("orders", 1)
	})
}

func TestReverseKeepsTheLaterOfTwoMutualCopies(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("empty", 1)
		r.failOver()
		r.failBack()
		wantParts(t, r.swapped().reverse(), "!replaced")
		wantParts(t, r.reverse(), "replaced empty")
	})
}

func TestReverseKeepsRecordsThatAreNotSaved(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		topics := []string{"busy", "failing", "good"}
		for _, name := range topics {
			r.source.CreateTopic(name, 1)
		}
		r.failOver()
		for _, name := range topics {
			must(t, write(r.source.Client, t, name, 0, "late"))
		}
		m, plan, err := r.swapped().planReversal()
		must(t, err)
		must(t, write(r.source.Client, t, "busy", 0, "later"))
		err = m.Reverse(t.Context(), plan, func(o *mirror.Original) error {
			return map[string]error{"failing": errors.New("the disk is full")}[o.Topic]
		})
		wantParts(t, fmt.Sprint(err), "busy is not replaced: it still receives", "the disk is full", "!good")
		wantParts(t, r.swapped().reverse(), "replaced busy [{0 0 2}]", "replaced failing [{0 0 1}]", "!good")
	})
}

func TestReverseRefusesWhatItCannotRead(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		r.failOver()
		producer := r.source.Connect(kgo.TransactionalID("open"))
		must(t, producer.BeginTransaction())
		must(t, write(producer, t, "orders", 0, "late"))
		_, _, err := r.swapped().planReversal()
		wantParts(t, fmt.Sprint(err), "open transaction")

		denyIn(r.target, kadm.NewACLs().Topics("orders"), kadm.OpRead)
		_, _, err = r.swapped().planReversal()
		wantParts(t, fmt.Sprint(err), "read topic orders")
	})
}

func TestReverseLetsTheSourcesDefinitionsWin(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, rehearsedRoutes)
		r.failOver()
		back := r.swapped()
		back.reverse()
		back.changeRoutes()
		back.copyAll()
		wantParts(t, back.promoteAlone(false, "*"), "dropped is removed", "!not applied", "!precedence")
		if got, want := definitionsIn(r.source), definitionsIn(r.target); got != want {
			t.Errorf("the first cluster has\n%s\nwant\n%s", got, want)
		}
	})
}

func TestReverseKeepsAQueueWithWorkers(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: busy}]")
		must(t, write(r.source.Connect(), t, "busy", 0, "job"))
		r.failOver()
		r.source.Call(http.MethodPost, "queues/busy/take", "")
		m, plan, err := r.swapped().planReversal()
		must(t, err)
		wantError(t, m.Reverse(t.Context(), plan, nil), "workers on busy")
		if got := plan.Topics[0].Unfinished; got != 1 {
			t.Errorf("%d jobs are unfinished, want 1", got)
		}
	})
}

func TestReverseOfOneQueue(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs, keep_results: 1h}, {name: other}]")
		r.failOver()
		declareIn(r.source, "queues: [{name: jobs, group: audit}]")
		wantParts(t, r.swapped().reverse("jobs"), "replaced dlq.jobs", "replaced results.jobs", "audit", "!other")
	})
}

func TestReverseFinishesAfterAnInterruption(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		r.failOver()
		_, err := r.source.Client.Admin.DeleteTopic(t.Context(), "orders")
		must(t, err)
		r.swapped().reverse()
		if got := r.swapped().status().Topics; len(got) != 1 {
			t.Errorf("the mirrors are %+v", got)
		}
	})
}

func TestReverseSavesUncopiedRoutesAndPolicies(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, rehearsedRoutes+"sqs_queues: [{name: bills}]\nsns_topics: [{name: news}]")
		r.failOver()
		declareIn(r.source, `
policies: [{name: late, pattern: ^work, definition: {max-length: 5000}}]
bindings: [{source: events, exchange: copies, routing_key: uncopied}]
sns_subscriptions: [{topic: news, queue: bills}]`)
		m, plan, err := r.swapped().planReversal()
		must(t, err)
		saved := ""
		must(t, m.Reverse(t.Context(), plan, func(o *mirror.Original) error {
			saved += definitionsText(r.source, &o.Definitions)
			return nil
		}))
		wantParts(t, saved, "name: late", "routing_key: uncopied", "queue: bills", "!dropped")
	})
}

func TestReverseReportsASubscriptionWithASecret(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs}]\nsns_topics: [{name: news}]")
		d := &apply.Definitions{Confirmed: true}
		d.File.Add(&declared.Subscription{Topic: "news", URL: "http://127.0.0.1:21999/hook?token=abc"})
		report, err := apply.Adopt(t.Context(), r.source.Client, d, false)
		must(t, errors.Join(err, report.Err()))
		r.failOver()
		wantParts(t, r.swapped().reverse("jobs"), "!subscription")
		wantParts(t, r.swapped().reverse(), "cannot be saved: subscription news", "!token")
	})
}
