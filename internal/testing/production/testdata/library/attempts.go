package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/client"
)

func init() {
	others := newer
	newer = func(ctx context.Context, c *client.Client, name, queue string) (bool, error) {
		switch name {
		case "Interrupt":
			return true, endAttempt(ctx, c, queue, (*client.Message).Interrupt)
		case "Fail":
			return true, endAttempt(ctx, c, queue, func(m *client.Message) { m.Fail(errors.New("no such customer")) })
		}
		return others(ctx, c, name, queue)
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
