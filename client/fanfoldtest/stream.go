package fanfoldtest

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/client"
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
