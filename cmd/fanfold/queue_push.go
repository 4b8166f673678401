package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/files/textfile"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/printable"
)

// addPushFlags adds the flags of `queue create` for a queue that posts its jobs.
func addPushFlags(cmd *cobra.Command) (read func() (queuewire.Push, error)) {
	var p queuewire.Push
	var timeout time.Duration
	flags := cmd.Flags()
	flags.StringVar(&p.URL, "push", "", "deliver each job by HTTP POST to this `URL`; none turns push off")
	flags.Var((*durationFlag)(&timeout), "push-timeout", "maximum `duration` of a push request (default: 5m)")
	flags.BoolVar(&p.NewSecret, "new-push-secret", false, "generate a new secret for signing push requests, and print it once")
	flags.BoolVar(&p.TakeOver, "take-over-push", false, "run the push with your permissions and quota from now on")
	secretFile := flags.String("push-secret-file", "", "`file` with your own secret for signing push requests")
	return func() (queuewire.Push, error) {
		p.TimeoutMillis = timeout.Milliseconds()
		switch {
		case flags.Changed("push") && p.URL == "":
			return p, usagef("--push needs a URL, or none")
		case flags.Changed("push-timeout") && p.TimeoutMillis <= 0:
			return p, usagef("--push-timeout must be from 1ms to 1h")
		case *secretFile == "":
			return p, nil
		}
		secret, err := textfile.ReadPassword(*secretFile)
		if err != nil {
			return p, usagef("--push-secret-file: %v", err)
		}
		p.Secret = secret
		return p, nil
	}
}

func writePush(out io.Writer, p *queuewire.PushStatus) {
	if p == nil {
		return
	}
	answer := "none yet"
	if p.LastAnswer != "" {
		answer = fmt.Sprintf("%s, %s ago", printable.Line(p.LastAnswer), ageSince(new(p.LastAnswerAt.UnixMilli())))
	}
	fmt.Fprintf(out, "  push     %s\n  answer   %s\n", printable.Line(p.URL), answer)
	if p.Notice != "" {
		fmt.Fprintf(out, "  retries  %s\n", printable.Line(p.Notice))
	}
	fmt.Fprintf(out, "  owner    %s\n", ownerText(p.Owner))
}

// ownerText names the owner of a push or a schedule.
func ownerText(owner string) string {
	if owner == "" {
		return "none, because an earlier release has set it; no change of users stops it"
	}
	return printable.Line(owner)
}
