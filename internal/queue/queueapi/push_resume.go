package queueapi

import (
	"context"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/text/units"
)

// resumePush notifies the pushing node that a queue was resumed. That node cannot see this in the metadata if the
// queue was not paused, or was paused only briefly. A declaration that also has other settings does not count as a
// resume, because programs repeat it at each start.
func (m *queuePlanner) resumePush(ctx context.Context, e Entry) {
	resumes := m.made.Existed && len(m.d.Configs) == 1 && strings.EqualFold(m.d.Configs[setting.Paused], "false")
	if !resumes || !e.Works() || m.Image.Hold() != cluster.NoHold {
		return
	}
	_, pushes := m.Image.Definition(PushKey(m.d.Queue))
	if !m.s.May(m.caller, Need{queue.OpConfigureGroup, m.d.Queue}) {
		if pushes {
			m.note("its jobs keep waiting for their next attempts: retrying them now needs the alter-configs permission on the group")
		}
		return
	}
	if pushes {
		m.notifyPusher(ctx, e)
	}
	m.resumeCutOff(ctx, e, pushes)
}

func (m *queuePlanner) notifyPusher(ctx context.Context, e Entry) {
	ctx, cancel := context.WithTimeout(ctx, roughCountTimeout)
	defer cancel()
	if _, err := m.s.queues.AskPusher(ctx, m.s.queues.PushNode(e.Log), queuewire.PushQuestion{Queue: e.Key(), Resume: true}); err != nil {
		m.note("the node that posts its jobs is not responding, so they may keep waiting for their next attempts; resume it again")
	} else if len(m.made.Changes) == 0 {
		m.note("its jobs that were waiting for another attempt are posted now")
	}
}

// resumeCutOff unlocks the jobs whose push requests were cut off, unless the queue was paused. Their handlers may
// still be running, and an operator who pauses a queue for a restart does not expect jobs to run twice at once
// afterwards. A queue without a push can have such jobs too, if it belongs to an SNS subscription or if its push
// was removed.
func (m *queuePlanner) resumeCutOff(ctx context.Context, e Entry, pushes bool) {
	wasPaused := len(m.made.Changes) > 0
	n := m.s.roughCount(ctx, e)
	if n == nil {
		if pushes && !wasPaused {
			m.note("its jobs cannot be counted now, so any whose requests were cut off keep waiting; resume it again")
		}
		return
	}
	cutOff := units.Plural(n.CutOff, "job")
	switch {
	case n.CutOff == 0:
	case wasPaused:
		m.note("the requests for %s were cut off, so the wait for the push timeout continues; if the handlers have ended, resume it again", cutOff)
	case m.s.queues.Leases.EndCutOffWaits(ctx, lease.Queue{Topic: e.Log, Group: e.Group}) != nil:
		m.note("the requests for %s were cut off, and that wait could not be ended; resume it again", cutOff)
	default:
		m.note("the wait has ended for %s whose requests were cut off", cutOff)
	}
	if pushes && !wasPaused && n.Locked > n.CutOff {
		m.note("nothing changes for %s whose requests may still be open; after a restart or a failover, resume it again in 30 seconds",
			units.Plural(n.Locked-n.CutOff, "locked job"))
	}
}

// EndWaits makes a queue's snoozed and retrying jobs ready at once.
func (s *Service) EndWaits(ctx context.Context, c Caller, q Queue) error {
	if err := s.begin(); err != nil {
		return err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpSettle, q)
	if err != nil {
		return err
	}
	return classify(s.queues.Leases.EndWaits(ctx, from), Unavailable)
}
