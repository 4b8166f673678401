package queueapi

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/text/units"
)

// NotStored reports whether a message with an [Unavailable] error is certain not to be in any log. Only the two
// codes below are always returned before the append. A leader with a full disk, for example, may already have sent
// the batch to followers.
func (p *Published) NotStored() bool {
	if p.Err == nil {
		return false
	}
	code := ErrorOf(p.Err, Unavailable).Code
	return code == kerr.LeaderNotAvailable || code == kerr.NotEnoughReplicas
}

// repeatMargin is the time that a repeated publish may need to find a leader and to be stored.
const repeatMargin = 20 * time.Second

// CheckRepeat returns [Conflict] unless it is safe to republish messages that may have been stored up to age ago.
// It is safe if all queues on the topic still remember their deduplication ids. The caller needs only permission
// to publish, so the errors do not reveal group names.
func (s *Service) CheckRepeat(ctx context.Context, c Caller, topic string, messages []Message, age time.Duration) error {
	if err := s.Allow(c, Need{Op: queue.OpPublish, Queue: Queue{Topic: topic, Group: topic}}); err != nil {
		return err
	}
	if _, err := s.topicOf(ctx, topic); err != nil {
		return err
	}
	for i := range messages {
		m := &messages[i]
		if id, err := limiter.ReadID(m.withID(m.Headers)); id == nil && err == nil { // Publish refuses a wrong id
			return errorf(Conflict, "message %d is not repeated, because it has no id by which a queue could find a duplicate", i)
		}
	}
	if s.shortestDedupWindow(topic)-repeatMargin < age {
		return errorf(Conflict, "the publish is not repeated, because a job could run twice; "+
			"each queue of topic %q needs a dedup_window that is %v longer than the %v since the first attempt", topic, repeatMargin, age)
	}
	return nil
}

// shortestDedupWindow returns 0 if the topic has no queue, or if not all of them are known.
func (s *Service) shortestDedupWindow(topic string) time.Duration {
	image := s.queues.Image()
	var windows []time.Duration
	for q := range image.QueuesOfTopic(topic) {
		windows = append(windows, units.Millis(s.Config(Queue{Topic: topic, Group: q.Group}).DedupMillis))
	}
	if len(windows) == 0 || !image.QueuesComplete() {
		return 0
	}
	return slices.Min(windows)
}
