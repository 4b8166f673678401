package queueapi

import (
	"context"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// resumePush tells the node that posts a queue's jobs about a resume. The metadata does not show that if the queue was
// not paused, or only for a moment. A declaration that names other settings too is no resume: programs repeat it at each start.
func (m *making) resumePush(ctx context.Context, e Entry) {
	resumes := m.made.Existed && len(m.d.Configs) == 1 && strings.EqualFold(m.d.Configs[setting.Paused], "false")
	if _, pushes := m.Image.Definition(PushKey(m.d.Queue)); !resumes || !pushes || !e.Works() || m.Image.Hold() != cluster.NoHold {
		return
	}
	if !m.s.May(m.caller, Need{queue.OpConfigureGroup, m.d.Queue}) {
		m.note("its jobs keep waiting for their next attempts: ending that needs the right to alter-configs of the group")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, roughCountWithin)
	defer cancel()
	if _, err := inner(m.s).AskPusher(ctx, inner(m.s).PushNode(e.Log), queuewire.PushQuestion{Queue: e.Key(), Resume: true}); err != nil {
		m.note("the node that posts its jobs does not answer, so they may keep waiting for their next attempts; resume it again")
	} else if len(m.made.Changes) == 0 {
		m.note("its jobs that were waiting for another attempt are posted now")
	}
}

// EndWaits makes the jobs of a queue ready that are snoozed, cut off or wait for a retry.
func (s *Service) EndWaits(ctx context.Context, c Caller, q Queue) error {
	if err := s.begin(); err != nil {
		return err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpSettle, q)
	if err != nil {
		return err
	}
	return classify(inner(s).Leases.EndWaits(ctx, from), Unavailable)
}
