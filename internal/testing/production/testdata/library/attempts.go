package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/client"
)

// Release 0.6 is compiled with this file, so it may use only what that release has.
func init() {
	interrupt = func(ctx context.Context, c *client.Client, queue string) error {
		return endAttempt(ctx, c, queue, (*client.Message).Interrupt)
	}
	fail = func(ctx context.Context, c *client.Client, queue string) error {
		return endAttempt(ctx, c, queue, func(m *client.Message) { m.Fail(errors.New("no such customer")) })
	}
}

func endAttempt(ctx context.Context, c *client.Client, queue string, end func(*client.Message)) error {
	r, err := c.Receive(ctx, queue, client.Options{})
	if err != nil {
		return err
	}
	m, err := r.Next(ctx)
	if err == nil {
		fmt.Println("attempt", m.Attempt())
		end(m)
		err = m.Wait(ctx)
	}
	return errors.Join(err, r.Close(ctx))
}
