package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
)

// addRemovalFlags adds the flags that say which jobs a queue removes. The result returns their values.
func addRemovalFlags(cmd *cobra.Command) func() admin.Removal {
	var r admin.Removal
	var ttl time.Duration
	var headers bool
	flags := cmd.Flags()
	flags.Var((*durationFlag)(&ttl), "ttl", "how long a job may wait for a worker before it expires; 0 for no limit")
	flags.BoolVar(&headers, "ttl-headers", false, "jobs may expire earlier: the header fanfold.ttl says when")
	flags.StringVar(&r.OnExpiry, "on-expiry", "", "`action` for an expired job: dead-letter or drop (default: dead-letter)")
	flags.StringVar(&r.MaxLength, "max-length", "", "`limit` for the jobs that wait: a number (1000), a size (64MiB), both (1000,64MiB), or none")
	flags.StringVar(&r.Overflow, "overflow", "", "`action` of a full queue: refuse the publisher, or drop-oldest (default: refuse)")
	_ = cmd.RegisterFlagCompletionFunc("overflow", cobra.FixedCompletions([]string{"refuse", "drop-oldest"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("on-expiry", cobra.FixedCompletions([]string{"dead-letter", "drop"}, cobra.ShellCompDirectiveNoFileComp))
	return func() admin.Removal {
		if flags.Changed("ttl") {
			r.TTL = &ttl
		}
		if flags.Changed("ttl-headers") {
			r.TTLHeaders = &headers
		}
		return r
	}
}
