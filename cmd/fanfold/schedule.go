package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func newSchedule(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "schedule",
		Short: "Publish jobs on a cron schedule or at an interval",
		Long: `A schedule publishes exactly one job to its topic for each tick of a cron
expression or interval, even when nodes fail or restart. Workers of any protocol
process these jobs like any others.`,
		Example: `  fanfold schedule create poll --topic checks --every 10s --value go
  fanfold schedule list
  fanfold schedule describe poll`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newScheduleCreate(a), newScheduleList(a), newScheduleDelete(a))
	for _, v := range plainScheduleVerbs {
		cmd.AddCommand(a.scheduleVerb(&cobra.Command{
			Use: v.name + " NAME", Short: v.short, Long: v.long, Example: "  fanfold schedule " + v.name + " nightly",
		}, nil))
	}
	return cmd
}

var plainScheduleVerbs = []struct{ name, short, long string }{
	{"describe", "Show a schedule's next ticks and last job", `Shows a schedule's settings and message, its next five ticks, the state of its
last job in each queue, and how many ticks produced no job. If the schedule
cannot publish, the reason is shown.`},
	{"pause", "Stop a schedule until it is resumed", `Pauses a schedule. Jobs that it has already published are not affected.
Declaring the schedule again does not resume it.`},
	{"resume", "Resume a paused schedule", `Resumes a schedule at its next tick. Ticks during the pause are skipped.`},
	{"run", "Publish a job of a schedule now", `Publishes one more job now, even if the schedule is paused or its last job is not
finished. The schedule's ticks do not change.`},
	{"reset", "Restart a schedule after a clock correction", `A schedule never repeats a tick. If the clocks were ahead and have been
corrected, the schedule therefore waits until the time of its last tick, which
"describe" reports. This command makes such a schedule continue from the current
time. It has no effect on other schedules.`},
	{"take-over", "Run a schedule with your permissions and quota", `Makes you the owner of a schedule. A schedule stops if its owner is deleted or
loses write permission on the topic. Its jobs count against the owner's quota.`},
}

// scheduleVerb completes a command that is named as its action. fill, if not nil, adds what its flags say.
func (a *app) scheduleVerb(cmd *cobra.Command, fill func(*queuewire.ScheduleCall) error) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = withUsage(cobra.ExactArgs(1)), a.completeNames(1, scheduleNames)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		call := queuewire.ScheduleCall{Action: queuewire.ScheduleAction(cmd.Name()), Name: args[0]}
		if fill != nil {
			if err := fill(&call); err != nil {
				return err
			}
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			result, err := admin.CallSchedules(ctx, c, call)
			if err != nil {
				return err
			}
			if warning := result.Schedules[0].Warning; warning != "" && call.Action == queuewire.CreateSchedule {
				a.note(warning)
			}
			switch shown := admin.ShownScheduleOf(&result.Schedules[0]); {
			case isJSON():
				return a.writeJSON(shown)
			case call.Action == queuewire.DescribeSchedule:
				return a.writeSchedule(shown)
			default:
				return a.say("%s", shown.OutcomeText())
			}
		})
	}
	return cmd
}

func scheduleNames(ctx context.Context, c *admin.Client) (names []string, _ error) {
	all, err := admin.ListSchedules(ctx, c)
	for i := range all {
		names = append(names, all[i].Name)
	}
	return names, err
}

func newScheduleCreate(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a schedule, or change it",
		Long: `Creates a schedule, or updates an existing schedule to match the flags.
Declaring the same schedule again has no effect, so you can do it on every
deploy.

A cron expression has five fields: minute, hour, day, month and weekday. When
daylight saving time begins or ends, a fixed time such as 02:30 still runs
exactly once.

A tick is missed if the schedule cannot publish for more than a minute. --missed
selects which missed ticks are published afterwards.`,
		Example: `  fanfold schedule create nightly --topic reports --cron '30 2 * * *' \
    --zone Europe/Berlin --value '{"kind":"daily"}'
  fanfold schedule create poll --topic checks --every 10s --value go --overlap skip`,
	}
	var rules queuewire.ScheduleRules
	f := cmd.Flags()
	f.StringVar(&rules.Topic, "topic", "", "`topic` or queue that gets the jobs")
	f.StringVar(&rules.Cron, "cron", "", "cron `expression`, such as '30 2 * * *' or @daily")
	f.StringVar(&rules.Zone, "zone", "", "time `zone` of the expression (default UTC)")
	f.StringVar(&rules.Every, "every", "", "`interval`, such as 10s or 2h")
	f.IntVar(&rules.MaxMissed, "max-missed", 0, "with --missed all: the largest `number` of jobs (default 100)")
	value, key := f.String("value", "", "`value` of each job"), f.String("key", "", "`key` of each job")
	headers := f.StringArrayP("header", "H", nil, "`name=value` of a header (repeatable)")
	missed, overlap := choice(queuewire.MissedLatest, queuewire.MissedNone, queuewire.MissedAll), choice(queuewire.OverlapAllow, queuewire.OverlapSkip)
	addChoice(cmd, missed, "missed", "", "which missed ticks get a job")
	addChoice(cmd, overlap, "overlap", "", "what a tick does while a job of the schedule is unfinished")
	return a.scheduleVerb(cmd, func(call *queuewire.ScheduleCall) error {
		if rules.Topic == "" || (rules.Cron == "") == (rules.Every == "") {
			return usagef("a schedule needs --topic, and either --cron or --every")
		}
		rules.Missed, rules.Overlap = missed.value, overlap.value
		call.Rules, call.Message.Value = rules, []byte(*value)
		if f.Changed("key") {
			call.Message.Key = []byte(*key)
		}
		for _, text := range *headers {
			h, err := records.ParseHeader(text)
			if err != nil {
				return usagef("%v", err)
			}
			call.Message.Headers = append(call.Message.Headers, queuewire.JobHeader(h))
		}
		return nil
	})
}

func newScheduleDelete(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete NAME",
		Short:   "Delete a schedule",
		Long:    `Deletes a schedule. Jobs that it has already published are not affected.`,
		Example: `  fanfold schedule delete nightly --yes`,
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	return a.scheduleVerb(cmd, func(call *queuewire.ScheduleCall) error {
		return a.confirmed(cmd.Context(), *yes, fmt.Sprintf("Delete schedule %s?", call.Name), "nothing was deleted")
	})
}
