package fanfoldtest

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// AwaitCaughtUp waits until a consumer group has committed every message of a topic, apart from those of open or
// aborted transactions and what follows an open one. Members commit once a second, so it can take that long after the
// last handler has returned.
func (b *Broker) AwaitCaughtUp(topic, group string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c := b.Client()
	var lag client.Lag
	err := until(ctx, func() (bool, error) {
		now, err := c.Lag(ctx, topic, group)
		if err != nil {
			return false, err
		}
		lag = now
		return lag.Messages == 0, nil
	}, func() string {
		return fmt.Sprintf("group %s has not committed %d messages of %s", group, lag.Messages, topic)
	})
	if err != nil {
		b.t.Fatal(err)
	}
}

// streamLetters returns the dead letters of a consumer group, the oldest first. It searches all topics, because only
// the group's members know which one they write to.
func streamLetters(ctx context.Context, c *client.Client, topic, group string) ([]DeadLetter, error) {
	topics, err := kadm.NewClient(c.Kafka()).ListTopics(ctx)
	if err != nil {
		return nil, err
	}
	var found []*client.Message
	for _, name := range topics.Names() {
		for m, err := range c.Read(ctx, name, time.Time{}, time.Time{}) {
			if err != nil {
				return nil, err
			}
			if m.Header(queuewire.DeadTopic) == topic && m.Header(queuewire.DeadGroup) == group {
				found = append(found, m)
			}
		}
	}
	slices.SortStableFunc(found, func(a, b *client.Message) int { return a.Time.Compare(b.Time) })
	var letters []DeadLetter
	for _, m := range found {
		deliveries, _ := strconv.Atoi(m.Header(queuewire.DeadDeliveries)) // the library has written a number
		letters = append(letters, DeadLetter{string(m.Key), string(m.Value), m.Header(queuewire.DeadMessage), deliveries})
	}
	return letters, nil
}
