package main

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/client"
)

// Release 0.6 is compiled with this file, so it may use only what that release has.
func init() {
	publishTwice = func(ctx context.Context, c *client.Client, queue string) error {
		for range 2 {
			published := c.PublishJobs(ctx, client.Message{Topic: queue, ID: "one", Value: []byte("hello-job")})[0]
			if published.Err != nil {
				return published.Err
			}
			fmt.Printf("%+v\n", published)
		}
		return nil
	}
}
