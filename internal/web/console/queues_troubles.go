package console

import (
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// trouble is a finding with the console's remedy.
type trouble struct {
	jobs.Finding
	Fix   string
	State string // of the jobs that show more about it; empty: there are none
}

// seeAndRedrive is the remedy for dead letters that may be those of several queues.
const seeAndRedrive = "see why they failed, and then redrive or delete them"

// groupTrouble returns what the advice says is wrong with a group, or nil. a may be nil.
func groupTrouble(a *advice.Advice) *trouble {
	f, found := jobs.GroupFinding(a)
	if !found {
		return nil
	}
	return new(troubleOf(f))
}

// troubleOf adds the remedies that are the same for all queues and groups.
func troubleOf(f jobs.Finding) trouble {
	switch f.Kind {
	case jobs.Stuck:
		return trouble{f, f.GroupRemedy(), "locked"}
	case jobs.OldRecords:
		return trouble{f, f.GroupRemedy(), "ready"}
	case jobs.Failing, jobs.NoConsumers:
		return trouble{f, f.GroupRemedy(), ""}
	case jobs.Paused:
		return trouble{f, "resume it", ""}
	case jobs.CutOff:
		return trouble{f, "if the handlers have ended, stop the wait with: fanfold queue resume", "locked"}
	case jobs.OnMirror:
		return trouble{f, "this is normal in a standby cluster; to fail over, run: fanfold mirror promote", ""}
	case jobs.LockLimit:
		return trouble{f, "raise " + setting.MaxLocks + " in its settings", "locked"}
	case jobs.DeadJobs:
		return trouble{f, seeAndRedrive, "dead"}
	case jobs.HoldsDead:
		return trouble{f, seeAndRedrive, "ready"}
	}
	return trouble{f, f.Told, ""}
}

// listedTrouble is troubleOf for a queue of the overview.
func listedTrouble(s jobs.QueueSummary, f jobs.Finding) trouble {
	t := troubleOf(f)
	switch {
	case f.Kind == jobs.WithoutTopic:
		t.Fix = admin.Remedy(s.QueueState, f)
	case f.Kind == jobs.NoWorkers:
		t.Fix = "start a worker with: fanfold queue work " + s.Key().Args() + " --exec COMMAND"
	case isAboutRetries(s.QueueState, f):
		t.Fix = "see their errors"
		t.State = queuewire.Retrying
	case f.Kind == jobs.DeadJobs && s.DeadShared:
		t.Fix = seeAndRedrive
	}
	return t
}

// pageTroubles returns the findings for the page of a queue. scaling may be nil. It knows of workers that are no
// members and have no job at the moment. A queue that holdsDead, the dead letters of others, needs neither workers
// nor dead letters of its own.
func pageTroubles(s *jobs.QueueState, scaling *advice.Advice, holdsDead bool) (troubles []trouble) {
	needsNoWorker := holdsDead || scaling != nil && scaling.Consumers > 0
	for _, f := range s.Findings {
		t := trouble{Finding: f}
		switch {
		case f.Kind == jobs.NoWorkers && needsNoWorker, f.Kind == jobs.NoDeadTopic && holdsDead:
			continue
		case isAboutRetries(s, f):
			t.State = queuewire.Retrying
		case f.Kind == jobs.DeadJobs:
			t.State = "dead"
		case f.Kind == jobs.Paused, f.Kind == jobs.KeyOrder, f.Kind == jobs.Limited, f.Kind == jobs.KeptOnDisk: // the page has the button or the tab
		default:
			t.Fix = admin.Remedy(s, f)
		}
		troubles = append(troubles, t)
	}
	return troubles
}

// isAboutRetries reports whether the queue's retrying jobs explain a finding. A queue without a backoff has none.
func isAboutRetries(s *jobs.QueueState, f jobs.Finding) bool {
	return (f.Kind == jobs.Failing || f.Kind == jobs.Retrying) && s.Retrying != nil && *s.Retrying > 0
}
