//go:build ci || processes

package services_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/mirror"
)

func (r *mirrorRig) swapped() *mirrorRig {
	return &mirrorRig{t: r.t, source: r.target, target: r.source}
}

func (r *mirrorRig) planReversal() (*mirror.Mirror, *mirror.Reversal, error) {
	m, err := mirror.New(r.t.Context(), r.config())
	must(r.t, err)
	plan, err := m.PlanReversal(r.t.Context())
	return m, plan, err
}

// reverse returns the replaced topics with their uncopied offsets, and the notes.
func (r *mirrorRig) reverse() (text string) {
	r.t.Helper()
	m, plan, err := r.planReversal()
	must(r.t, err)
	must(r.t, m.Reverse(r.t.Context(), plan, func(*mirror.Original) error { return nil }))
	for _, o := range plan.Topics {
		text += fmt.Sprintln("replaced", o.Topic, o.Uncopied)
	}
	return text + strings.Join(plan.Notes, "\n")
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
		wantParts(t, back.reverse(), "replaced orders [{1 1 3}]", "no promoted copy of them: unrelated")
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

func TestReverseReportsChangedDefinitions(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, standbyFile)
		r.failOver()
		declareIn(r.target, "policies: [{name: short, vhost: prod, pattern: ^audit, definition: {max-length: 900}}]")
		text := r.swapped().reverse()
		if strings.Count(text, "is different or missing") != 1 || !strings.Contains(text, "short") {
			t.Errorf("want a note about the policy only:\n%s", text)
		}
		r.swapped().copyAll()
		wantParts(t, r.swapped().promoteAlone(false, "*"), "!not applied")
	})
}
