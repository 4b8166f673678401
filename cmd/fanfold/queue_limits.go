package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

// addLimitFlags adds the flags for limits and deduplication. The result returns those that are given.
func addLimitFlags(cmd *cobra.Command) func() admin.WorkLimits {
	flags := cmd.Flags()
	rate := flags.String("rate", "", "`jobs/period` that start at most, in any period of that length, over all workers: 100/1m; 0 for no limit")
	concurrency := flags.Int("concurrency", 0, "`number` of jobs that run at a time at most, over all workers; 0 for no limit")
	keyRate := flags.String("key-rate", "", "like --rate, in `jobs/period` for each key")
	keyConcurrency := flags.Int("key-concurrency", 0, "like --concurrency, as a `number` for each key")
	window := new(time.Duration)
	flags.Var((*durationFlag)(window), "dedup-window", "of the records with the same id that are published within this time, only one becomes a job; 0 for all")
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
