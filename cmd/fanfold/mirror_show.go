package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newMirrorCheck(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check [TOPIC|PATTERN...]",
		Short: "Show what can and cannot be mirrored",
		Long: `Compares both clusters without changing anything. It lists the topics that
"mirror run" would copy, the configs that would not be copied, and the groups
and queues. The exit status is 1 if a selected topic or a group cannot be
mirrored.`,
		Example: `  fanfold mirror check --from old.example:9092
  fanfold mirror check 'orders*' --from old.example:9093 --from-tls-ca ca.pem --from-user mirror`,
	}
	f := addMirrorFlags(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, topics []string) error {
		return a.withMirror(cmd.Context(), f, topics, a.noteLine, func(m *mirror.Mirror) error {
			checked, err := m.Check(cmd.Context())
			if err != nil {
				return err
			}
			refused := slices.ContainsFunc(checked.Topics, func(t mirror.CheckedTopic) bool { return t.Result == mirror.Refused })
			return a.answer(isJSON(), checked, func() error { return a.writeChecked(checked) }, refused || len(checked.Problems) > 0)
		})
	}
	return cmd
}

// noteLine writes a remark on standard error.
func (a *app) noteLine(format string, args ...any) {
	fmt.Fprintln(a.stderr, printable.Line(fmt.Sprintf(format, args...)))
}

// answer writes a result as JSON or for people. If it is bad, the exit status is 1.
func (a *app) answer(asJSON bool, result any, write func() error, bad bool) error {
	if asJSON {
		write = func() error { return a.writeJSON(result) }
	}
	if err := write(); err != nil || !bad {
		return err
	}
	return errSaidNo
}

// writeLines writes remarks below a table.
func (a *app) writeLines(lines []string) {
	if len(lines) > 0 {
		fmt.Fprintln(a.stdout)
	}
	for _, line := range lines {
		fmt.Fprintln(a.stdout, printable.Line(line))
	}
}

func (a *app) writeChecked(c *mirror.Checked) error {
	var lines []string
	topics := a.newTable(table.Left("TOPIC"), table.Right("PARTITIONS"), table.Right("RECORDS"), table.Left("RESULT"))
	leftOut := map[string][]string{}
	var order []string
	for _, t := range c.Topics {
		topics.Row(t.Topic, t.Partitions, units.FormatCount(t.Offsets), t.Result)
		if t.Why != "" {
			lines = append(lines, t.Topic+" is refused: "+t.Why)
		}
		for _, config := range t.LeftOut {
			if leftOut[config.String()] == nil {
				order = append(order, config.String())
			}
			leftOut[config.String()] = append(leftOut[config.String()], t.Topic)
		}
	}
	for _, text := range order {
		lines = append(lines, mirror.SomeOf(leftOut[text])+": "+text)
	}
	if err := topics.Write(a.stdout); err != nil {
		return err
	}
	groups := a.newTable(table.Left("GROUP"), table.Left("TOPICS"), table.Left("COMES ALONG"))
	for _, g := range c.Groups {
		when := "its offsets, until it joins or commits here"
		if g.Queue {
			when = "as a queue, at the promotion"
		}
		groups.Row(g.Group, mirror.SomeOf(g.Topics), when)
		if len(g.Others) > 0 {
			lines = append(lines, fmt.Sprintf("group %s also reads topics that are not mirrored: %s", g.Group, mirror.SomeOf(g.Others)))
		}
	}
	if len(c.Groups) > 0 {
		fmt.Fprintln(a.stdout)
		if err := groups.Write(a.stdout); err != nil {
			return err
		}
	}
	a.writeLines(slices.Concat(lines, c.Problems, c.Notes))
	definitions := "are not copied."
	if c.Definitions {
		definitions = "are copied, and applied at the promotion."
	}
	a.writeLines([]string{
		"Only topics and groups that the source's user may describe are listed.",
		"Schedules, pushes, and SQS, SNS and AMQP definitions " + definitions,
		`Users, ACLs, quotas and cluster settings are not copied: use "fanfold export" and "fanfold apply".`,
		"Passwords and SQS access keys are in no export: set them in this cluster.",
	})
	return nil
}

func newMirrorStatus(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status [TOPIC|PATTERN...]",
		Aliases: []string{"list"},
		Short:   "Show mirror lag, and which groups can switch over",
		Long: `Shows the status that "mirror run" reports every few seconds. No connection to
the source is needed.

LAG is the number of offsets below the source's high watermarks that have not
been copied. BEHIND is the time since the mirror was last fully caught up.

The exit status is 1 if a mirror is not running or has a problem.`,
		Example: `  fanfold mirror status
  fanfold mirror status orders -o json | jq '.groups[] | select(.state == "ready")'`,
		ValidArgsFunction: a.completeTopics(0),
	}
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, topics []string) error {
		choice, err := choiceOf(topics, nil)
		if err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			s, err := mirror.StatusOf(ctx, c, choice)
			if err != nil {
				return err
			}
			if len(topics) > 0 && len(s.Topics)+len(s.Left) == 0 {
				return fmt.Errorf("there is no mirror %s, or you may not describe it", strings.Join(topics, " or "))
			}
			return a.answer(isJSON(), s, func() error { return a.writeMirrors(s) }, s.HasProblem())
		})
	}
	return cmd
}

// groupAdvice says what to do with the consumers of a group.
var groupAdvice = map[mirrorwire.GroupState]string{
	mirrorwire.Active:  "stop its consumers at the source, and look again",
	mirrorwire.Behind:  "wait: it has read records that are not copied yet",
	mirrorwire.Ready:   "start its consumers here; first promote what they write",
	mirrorwire.Writes:  "promote the topics that it writes, then start it here",
	mirrorwire.Moved:   "nothing: it reads here",
	mirrorwire.Both:    "it reads in both clusters: stop it at the source",
	mirrorwire.Failing: "do not move it: see below",
	mirror.Unknown:     "run the mirror, and look again",
	mirror.IsQueue:     "stop its workers at the source, and promote",
}

func (a *app) writeMirrors(s *mirror.Status) error {
	if len(s.Topics)+len(s.Left) == 0 {
		fmt.Fprintln(a.stdout, "there are no mirrors that you may describe; begin with: fanfold mirror check --from HOST:PORT")
		return nil
	}
	var lines []string
	topics := a.newTable(table.Left("TOPIC"), table.Left("SOURCE"), table.Right("PARTITIONS"), table.Right("LAG"), table.Right("BEHIND"), table.Left("STATE"))
	for _, t := range s.Topics {
		lag := units.FormatCount(t.Lag)
		behind := units.FormatAge(t.Behind)
		if t.State == admin.MirrorPromoted {
			lag = "-"
		}
		if t.State == admin.MirrorPromoted || t.State == admin.MirrorInSync {
			behind = "-"
		}
		topics.Row(t.Topic, t.Source, t.Partitions, lag, behind, t.State)
		for _, text := range slices.Concat(t.Problems, t.Notes) {
			lines = append(lines, t.Topic+": "+text)
		}
	}
	for _, l := range s.Left {
		topics.Row(l.Topic, "", "", "", "", "not mirrored")
		lines = append(lines, l.Topic+": "+l.Why)
	}
	if err := topics.Write(a.stdout); err != nil {
		return err
	}
	groups := a.newTable(table.Left("GROUP"), table.Left("TOPICS"), table.Left("STATE"), table.Left("NEXT"))
	for _, g := range s.Groups {
		groups.Row(g.Group, mirror.SomeOf(g.Topics), string(g.State), groupAdvice[g.State])
		if g.Why != "" {
			lines = append(lines, "group "+g.Group+": "+g.Why)
		}
	}
	if len(s.Groups) > 0 {
		fmt.Fprintln(a.stdout)
		if err := groups.Write(a.stdout); err != nil {
			return err
		}
	}
	a.writeLines(lines)
	return nil
}
