package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// If either cluster cannot copy job states, a queue moves with only its start offsets. That is normal for Apache Kafka,
// so it is a warning, and changes no exit status.

const onlyStartsText = "only start offsets are copied, so finished jobs after a partition's oldest unfinished job will run again"

// startsWarning returns the warning for the results of reading a state in both clusters, or "" if both can copy states.
// known is false if another error hides the result.
func startsWarning(atSource, atTarget error) (warning string, known bool) {
	for _, err := range []error{atSource, atTarget} {
		if errors.Is(err, errOnlyStarts) {
			return fmt.Sprintf("%s (%v)", onlyStartsText, err), true
		}
	}
	return "", atSource == nil && atTarget == nil
}

// recordStartsWarnings evaluates the reads of this round.
func (s *stateRound) recordStartsWarnings() {
	for q, p := range s.each {
		warning, known := startsWarning(p.source.err, p.target.err)
		if known && s.readers.startsWarnings[q.Queue] == "" {
			s.readers.startsWarnings[q.Queue] = warning
		}
		if warning != "" && !s.promoting {
			s.logOnce("queues: %s", warning)
		}
	}
}

// startsWarningOf returns a queue's warning from this round, or else from the last report. r may be nil.
func (r *readers) startsWarningOf(q admin.Queue, last *mirrorwire.Progress) string {
	if r != nil {
		if warning, known := r.startsWarnings[q]; known {
			return warning
		}
	}
	for _, g := range last.Groups {
		if g.Name == q.Group && g.State == IsQueue {
			return g.Why
		}
	}
	return ""
}

// warnedQueues returns the warnings of a topic's queues for its report. They are reported as groups, because the older
// brokers that cause such warnings would reject a new field.
func (r *readers) warnedQueues(topic string, queues []mirrorwire.Queue, last *mirrorwire.Progress) (groups []mirrorwire.Group) {
	for _, q := range queues {
		if warning := r.startsWarningOf(admin.Queue{Topic: topic, Group: q.Group}, last); warning != "" {
			groups = append(groups, mirrorwire.Group{Name: q.Group, State: IsQueue, Why: warning})
		}
	}
	return groups
}

// checkJobStates adds the warning to a check. No copy exists yet, so it reads the state of a queue that does not exist:
// a cluster that cannot copy states rejects the whole call before it looks for the queue.
func (m *Mirror) checkJobStates(ctx context.Context, c *Checked) {
	if !slices.ContainsFunc(c.Groups, func(g CheckedGroup) bool { return g.Queue }) {
		return
	}
	probe := []mirrorwire.QueueOp{{ReadState: &mirrorwire.ReadState{}}}
	warning, _ := startsWarning(m.source.runOps(ctx, probe)[0].err, m.target.runOps(ctx, probe)[0].err)
	if warning != "" {
		c.Notes = append(c.Notes, "queues: "+warning)
	}
}
