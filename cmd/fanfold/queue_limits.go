package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

// addLimitFlags adds the flags for limits and deduplication. The result returns those that are given.
func addLimitFlags(cmd *cobra.Command) func() admin.WorkLimits {
	flags := cmd.Flags()
	rate := flags.String("rate", "", "deliver at most so many `jobs/period` to all workers together: 100/1m; 0 for no limit")
	concurrency := flags.Int("concurrency", 0, "highest `number` of jobs that all workers together have at a time; 0 for no limit")
	keyRate := flags.String("key-rate", "", "deliver at most so many `jobs/period` of each key; 0 for no limit")
	keyConcurrency := flags.Int("key-concurrency", 0, "highest `number` of jobs of each key that workers have at a time; 0 for no limit")
	window := new(time.Duration)
	flags.Var((*durationFlag)(window), "dedup-window", "how long an id is remembered: a record that repeats it in this time becomes no job; 0 turns that off")
	return func() admin.WorkLimits {
		return admin.WorkLimits{
			Rate: ifGiven(cmd, "rate", rate), Concurrency: ifGiven(cmd, "concurrency", concurrency),
			KeyRate: ifGiven(cmd, "key-rate", keyRate), KeyConcurrency: ifGiven(cmd, "key-concurrency", keyConcurrency),
			DedupWindow: ifGiven(cmd, "dedup-window", window),
		}
	}
}

// ifGiven returns the value of a flag, or nil if the flag is not given.
func ifGiven[T any](cmd *cobra.Command, name string, value *T) *T {
	if !cmd.Flags().Changed(name) {
		return nil
	}
	return value
}
