package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/fanfold/fanfold/client"
)

// warnings prints the log, and tells of each line.
type warnings chan struct{}

func (w warnings) Write(line []byte) (int, error) {
	n, err := os.Stdout.Write(line)
	select {
	case w <- struct{}{}:
	default:
	}
	return n, err
}

// proctest.MirrorsRelease is compiled with this file, so it may use only what that release has.
func init() {
	warned := make(warnings, 10)
	if os.Args[1] == "Priority" || os.Args[1] == "OldJobs" {
		slog.SetDefault(slog.New(slog.NewTextHandler(warned, nil)))
	}
	others := newer
	newer = func(ctx context.Context, c *client.Client, name, queue string) (bool, error) {
		switch name {
		case "Priority":
			if err := c.Publish(ctx, client.Message{Topic: queue, Priority: 1}); err != nil {
				return true, err
			}
			select {
			case <-warned:
			case <-ctx.Done():
			}
			return true, ctx.Err()
		case "TakeOver":
			s := c.Schedules()
			if _, err := s.Create(ctx, client.Schedule{Name: queue, Topic: queue, Every: time.Hour}); err != nil {
				return true, err
			}
			return true, errors.Join(show(s.TakeOver(ctx, queue)), s.Delete(ctx, queue))
		case "RequireQueue", "OldJobs":
			r, err := c.Receive(ctx, queue, client.Options{RequireQueue: name == "RequireQueue"})
			if err != nil {
				return true, err
			}
			return true, r.Close(ctx)
		}
		return others(ctx, c, name, queue)
	}
}
