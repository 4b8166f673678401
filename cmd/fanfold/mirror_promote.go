package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newMirrorPromote(a *app) *cobra.Command {
	opts := mirror.PromoteOptions{Quiet: 5 * time.Second}
	cmd := &cobra.Command{
		Use:   "promote TOPIC|PATTERN...",
		Short: "Turn mirrors into ordinary, writable topics",
		Long: `Stops mirroring the given topics and makes them writable. This cannot be undone.
First stop their producers and queue workers in the source cluster.

The command checks that the source receives no more writes and that all records
have been copied. It then moves the queues, with their job states and
dead-letter topics. If a check fails, nothing is promoted unless you use
--force.

From a Fanfold source, it also applies queue settings, schedules, pushes, and
SQS, SNS and AMQP definitions. Values that are explicitly set in the destination
take precedence, unless an earlier promotion has set them.

The command uses the same source address as "mirror run", but you must pass the
source's credentials again. If the source is lost, --force promotes the data
copied so far and reports how far behind it was. With --force, all checks of the
source together get a third of --timeout, which is 10 seconds by default.`,
		Example: `  fanfold mirror promote orders
  fanfold mirror promote 'payments.*' --from-client-config client.properties
  fanfold mirror promote '*' --force --dry-run    the source is lost: what would be missing?`,
		Args:              withUsage(cobra.MinimumNArgs(1)),
		ValidArgsFunction: a.completeTopics(0),
	}
	source := addFromFlags(cmd, "`HOST:PORT,...` of the source, if different from the address that mirror run uses")
	cmd.Flags().Var((*durationFlag)(&opts.Quiet), "quiet-for", "how long the source must have received no writes")
	cmd.Flags().BoolVar(&opts.Force, "force", false, "promote even if the source is unreachable, still receives writes, or has uncopied records")
	cmd.Flags().BoolVar(&opts.DryRun, "dry-run", false, "make the checks and show the result, but change nothing")
	exclude := cmd.Flags().StringSlice("exclude", nil, "exclude topics with this name or `PATTERN` (repeatable)")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, topics []string) error {
		choice, err := choiceOf(topics, *exclude)
		if err != nil {
			return err
		}
		promoted, failure := a.promote(cmd.Context(), source, choice, opts)
		if promoted == nil {
			return failure
		}
		return cmp.Or(a.answer(isJSON(), promoted, func() error { return a.writePromoted(promoted, opts.DryRun) }, false), failure)
	}
	return cmd
}

func (a *app) promote(ctx context.Context, flags *fromFlags, choice mirror.Choice, opts mirror.PromoteOptions) ([]mirror.Promoted, error) {
	target, err := a.connect(ctx, mirror.ClientOptions()...)
	if err != nil {
		return nil, err
	}
	defer target.Close()
	a.noteHold(ctx, target)
	mirrors, err := mirror.Promotable(ctx, target, choice, a.noteLine)
	if err != nil {
		return nil, err
	}
	if len(mirrors) == 0 {
		return []mirror.Promoted{}, nil
	}
	from := mirrors[0].Source.Brokers
	source, _, err := a.connectSource(ctx, flags, from)
	failure, failed := errors.AsType[*sourceError](err)
	switch {
	case err == nil:
		defer source.Close()
	case !failed, !failure.lost && !opts.Force:
		return nil, err
	case !opts.Force:
		return nil, fmt.Errorf("%w. Nothing is promoted; if the source is lost, add --force", err)
	default:
		a.noteLine("%v", err)
	}
	return mirror.Promote(ctx, mirror.Config{Source: source, Target: target, From: from, Note: a.noteLine}, mirrors, opts)
}

func (a *app) writePromoted(all []mirror.Promoted, dryRun bool) error {
	done := "is promoted"
	if dryRun {
		done = "would be promoted"
	}
	for i := range all {
		p := &all[i]
		fmt.Fprintf(a.stdout, "%s %s: %s\n", p.Topic, done, whatItLacks(p))
		for _, q := range p.Queues {
			fmt.Fprintf(a.stdout, "  %s\n", printable.Line(howItGoesOn(admin.Queue{Topic: p.Topic, Group: q.Group}, q)))
		}
		for _, note := range p.Notes {
			fmt.Fprintf(a.stdout, "  %s\n", printable.Line(note))
		}
	}
	return nil
}

func whatItLacks(p *mirror.Promoted) string {
	switch {
	case p.NeverSeen:
		return "no mirror has reported copying it, so it may lack all records of the source"
	case p.SeenAgo != nil:
		return fmt.Sprintf("it lacks %s that the source had %s ago, and whatever the source got later. %s",
			units.Plural(p.Missing, "record"), units.FormatAge(*p.SeenAgo), lastComplete(p))
	case p.Missing > 0:
		return fmt.Sprintf("it lacks %s of the source. %s", units.Plural(p.Missing, "record"), lastComplete(p))
	case p.Overruled:
		return "the source has no later offsets"
	}
	return "it ends at the same offsets as the source"
}

func lastComplete(p *mirror.Promoted) string {
	if p.NeverComplete {
		return "It was never reported as complete"
	}
	return "It was last complete " + units.FormatAge(*p.Behind) + " ago"
}

func howItGoesOn(name admin.Queue, q mirror.PromotedQueue) string {
	text := fmt.Sprintf("%s continues with %s", name, units.Plural(q.Jobs, "job"))
	switch {
	case q.Again == nil && q.Jobs > 0:
		text += "; those that the source finished after the last copied state run again"
	case q.Again != nil && *q.Again > 0:
		text += fmt.Sprintf("; up to %s of them were finished at the source, and run again", units.FormatCount(*q.Again))
	}
	if q.Paused {
		text += "; it is paused there, so look at: fanfold queue describe " + name.Args()
	}
	return text
}
