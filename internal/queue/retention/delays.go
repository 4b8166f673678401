package retention

import (
	"fmt"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// CheckDelay returns an error if a topic's retention would delete a record while queues hold it back for
// a delay. It is enough that one of these queues keeps its jobs. The error names no group, because a publisher
// may have no right to know it.
func (r *Retention) CheckDelay(topic [16]byte, delay time.Duration) error {
	image := r.node.Image()
	t := image.TopicByID(topic)
	if t == nil || delay <= 0 || !image.QueuesComplete() { // without entries, a group that keeps it may be unknown here
		return nil
	}
	waits := false
	for q := range image.QueuesOfTopic(t.Name) {
		c := r.queues.QueueConfig(queuewire.Queue{Topic: q.Topic, Group: q.Group})
		if c.Delays && c.SpareRecords {
			return nil
		}
		waits = waits || c.Delays
	}
	if !waits {
		return nil
	}
	c, _ := configs.EffectiveTopic(r.node.Configs(), t.Configs) // an invalid value counts as the default
	if !c.CleanupDelete || c.RetentionMillis < 0 || delay.Milliseconds() < c.RetentionMillis {
		return nil
	}
	return fmt.Errorf("the topic's retention of %s would delete the message before its delay ends; "+
		"set the group's config fanfold.retention.spare to true, or raise the topic's retention.ms", units.FormatMillis(c.RetentionMillis))
}
