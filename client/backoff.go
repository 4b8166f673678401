package client

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// backoffKnownFor is how long a member remembers whether its queue has a backoff.
const backoffKnownFor = 10 * time.Second

// QueueBackoff leaves the delay of failed messages to the queue's own settings, even if it has none.
func QueueBackoff(int) time.Duration { return 0 }

// growing is the default backoff if neither the program nor the queue sets one. It has jitter, so that messages that
// failed together are not retried together.
func growing(delivery int) time.Duration { return growingUpTo(10*time.Minute, delivery) }

// streamBackoff is the default backoff in a consumer group. It stays short, because a whole partition waits for it.
func streamBackoff(delivery int) time.Duration { return growingUpTo(30*time.Second, delivery) }

func growingUpTo(limit time.Duration, delivery int) time.Duration {
	d := wait.Backoff{First: time.Second, Max: limit}.Pause(2 * (delivery - 1)) // quadruples with each attempt
	return d - time.Duration(rand.Int64N(int64(d/5)))
}

// usualBackoff returns the backoff for a program that has none: the queue's, or else [growing].
func (m *member) usualBackoff() func(delivery int) time.Duration {
	var mu sync.Mutex
	var asked time.Time
	queueHasOne := false
	return func(delivery int) time.Duration {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(asked) > backoffKnownFor {
			ctx, cancel := context.WithTimeout(m.ctx, retries.Max)
			defer cancel()
			group := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: m.group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: m.queue}}}
			queuewire.Look(&group.UnknownTags, 0, 0)
			if g, err := m.client.describeGroup(ctx, m.groups, group); err == nil { // on error, keep the previous value
				queueHasOne = queuewire.HasBackoff(&g.UnknownTags)
			}
			asked = time.Now()
		}
		if queueHasOne {
			return 0
		}
		return growing(delivery)
	}
}
