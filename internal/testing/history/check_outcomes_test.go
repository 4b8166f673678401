package history

import (
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestCheckOutcomes(t *testing.T) {
	try := func(attempt int, outcome queuewire.Outcome) Try {
		return Try{Attempt: attempt, Outcome: outcome, Certain: true}
	}
	alone := func(t Try) Try {
		t.Alone = true
		return t
	}
	const lost, failed, done = queuewire.OutcomeWorkerLost, queuewire.OutcomeFailed, queuewire.OutcomeSucceeded
	rejected := &queuewire.History{Attempts: []queuewire.Attempt{{Outcome: queuewire.OutcomeRejected, Counted: true}}}
	for want, j := range map[string]JobOutcomes{
		"":                      {Tries: []Try{try(1, lost), try(1, lost), alone(try(1, lost)), alone(try(2, failed)), try(3, done)}},
		"not its failure":       {Tries: []Try{try(1, queuewire.OutcomeInterrupted), try(2, done)}},
		"was not counted":       {Tries: []Try{try(1, queuewire.OutcomeTimedOut), try(1, done)}},
		"not isolated":          {Tries: []Try{try(1, lost), try(1, lost), try(1, done)}},
		"led to isolation":      {Tries: []Try{try(1, failed), alone(try(2, done))}},
		"delivered again":       {Tries: []Try{try(1, queuewire.OutcomeCancelled), try(1, done)}},
		"neither done nor dead": {Tries: []Try{try(1, queuewire.OutcomeSnoozed)}},
		"too early":             {Tries: []Try{try(1, lost)}, Dead: rejected},
		"lacks an attempt":      {Tries: []Try{try(1, failed), try(2, queuewire.OutcomeRejected)}, Dead: rejected},
	} {
		got := CheckOutcomes("q", 3, []JobOutcomes{j})
		if (len(got) == 0) != (want == "") || want != "" && !strings.Contains(got[0].Text, want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}
