package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/client"
)

func (d *driver) waitForJobs(ctx context.Context) error {
	fmt.Println("waiting")
	for _, name := range d.Jobs {
		result, err := d.client.Jobs(d.Queue).Wait(ctx, name)
		switch {
		case errors.Is(err, client.ErrJobDead):
			fmt.Println("ended dead\nreason", err)
		case errors.Is(err, client.ErrNoResult):
			fmt.Println("ended no_result")
		case err != nil:
			return err
		case result.ValueError != "":
			fmt.Println("ended value_not_stored")
		default:
			fmt.Println("ended succeeded", strings.Trim(string(result.Value), `"`))
		}
	}
	return nil
}
