package main

import (
	"context"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/client"
)

// Release 0.8 is compiled with this file, so it may use only what that release has.
func init() {
	others := newer
	newer = func(ctx context.Context, c *client.Client, name, topic string) (bool, error) {
		switch name {
		case "CreateTopic":
			return true, c.CreateTopic(ctx, topic, client.TopicOptions{Partitions: 2})
		case "Read":
			for m, err := range c.Read(ctx, topic, time.Time{}, time.Time{}) {
				if err != nil {
					return true, err
				}
				fmt.Println(string(m.Value))
			}
			return true, nil
		case "Lag":
			return true, show(c.Lag(ctx, topic, ""))
		case "SubscribeBatchInOrder":
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			return true, c.SubscribeBatchInOrder(ctx, topic, func(_ context.Context, batch []*client.Message) client.Failed {
				stop()
				fmt.Println(string(batch[0].Value))
				return nil
			}, client.Options{BatchSize: 1})
		}
		return others(ctx, c, name, topic)
	}
}
