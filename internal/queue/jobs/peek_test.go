package jobs

import (
	"context"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestPeekListsADyingJobOnce(t *testing.T) {
	dead := func(offset, since int64) queuewire.Job {
		return queuewire.Job{
			Name: queuewire.JobName{Topic: "q", Offset: offset}, JobState: queuewire.JobState{State: queuewire.Dead}, Record: &queuewire.JobRecord{}, DeadSince: since,
		}
	}
	pages := map[string]queuewire.Peeked{
		"":      {Jobs: []queuewire.Job{dead(1, 0), dead(2, 0)}, DeadIn: []string{"dlq.q"}},
		"dlq.q": {Jobs: []queuewire.Job{dead(1, 5)}},
	}
	pager := func(_ context.Context, ask queuewire.PeekJobs) (queuewire.Peeked, error) { return pages[ask.In], nil }
	got, _, err := Peek(t.Context(), pager, Queue{Topic: "q", Group: "q"}, []string{"dead"}, 10)
	if err != nil || len(got) != 2 || got[0].Name.Offset != 2 || got[1].DeadSince != 5 {
		t.Errorf("the peek has %+v, %v", got, err)
	}
}
