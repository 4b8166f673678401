package main

import (
	"context"

	"github.com/fanfold/fanfold/client"
)

// Release 0.7 is compiled with this file, so it may use only what that release has.
func init() {
	others := newer
	newer = func(ctx context.Context, c *client.Client, name, queue string) (bool, error) {
		switch name {
		case "Wait":
			result, err := c.Jobs("").Wait(ctx, queue+":0:0")
			if err != nil {
				return true, err
			}
			var value string
			err = result.Decode(&value)
			return true, show(value, err)
		case "SetResult":
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			return true, c.Subscribe(ctx, queue, func(_ context.Context, m *client.Message) error {
				m.SetResult("the-result")
				stop()
				return nil
			}, client.Options{})
		}
		return others(ctx, c, name, queue)
	}
}
