package main

import (
	"context"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/wait"
)

// awaitCluster calls look each second until nothing is missing, and shows what is missing on standard
// error. It gives up when look has only failed for as long as --timeout says. Each look gets a new
// client, because nodes come and go meanwhile.
func (a *app) awaitCluster(ctx context.Context, look func(context.Context, *admin.Client) (missing string, err error)) error {
	var failingSince time.Time
	var missing, shown string
	for {
		err := a.withClient(ctx, func(ctx context.Context, c *admin.Client) (err error) {
			missing, err = look(ctx, c)
			return err
		})
		switch {
		case err == nil && missing == "":
			return nil
		case err == nil:
			failingSince = time.Time{}
			if missing != shown {
				shown = missing
				fmt.Fprintln(a.stderr, "waiting:", missing)
			}
		case failingSince.IsZero():
			failingSince = time.Now()
		case time.Since(failingSince) > a.timeout:
			return err
		}
		if wait.For(ctx, time.Second) {
			continue
		}
		if shown == "" {
			return err
		}
		return fmt.Errorf("stopped waiting: %s", shown)
	}
}
