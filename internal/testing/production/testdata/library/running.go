package main

import (
	"context"
	"errors"
	"time"

	"github.com/fanfold/fanfold/client"
)

// proctest.MirrorsRelease is compiled with this file, so it may use only what that release has.
func init() {
	others := newer
	newer = func(ctx context.Context, c *client.Client, name, queue string) (bool, error) {
		switch name {
		case "Snooze":
			return true, snooze(ctx, c, queue)
		case "Redrive":
			return true, show(c.Jobs("").Redrive(ctx, queue, client.RedriveOptions{Reason: "bad-address", Most: 5}))
		case "CancelRunning":
			return true, show(c.Jobs("").CancelRunning(ctx, queue+":0:0"))
		}
		return others(ctx, c, name, queue)
	}
}

func snooze(ctx context.Context, c *client.Client, queue string) error {
	r, err := c.Receive(ctx, queue, client.Options{})
	if err != nil {
		return err
	}
	m, err := r.Next(ctx)
	if err == nil {
		m.Snooze(time.Hour)
		err = m.Wait(ctx)
	}
	return errors.Join(err, r.Close(ctx))
}
