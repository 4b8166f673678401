package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newClusterStatus(a *app) *cobra.Command {
	var strict bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Check the health of the cluster",
		Long: `Reports whether the cluster is healthy. There are three kinds of findings, and
each is shown with a remedy:

  problem  something is broken now: a node is down or unreachable, the metadata
           or a partition has no leader, or a replica is lagging
  risk     losing one node or rack would cause an outage, for example because a
           topic has fewer than three replicas
  warning  work is failing on healthy nodes: a stopped mirror, an old backup, a
           failing push or a stalled queue

The exit status is 1 if there is a problem and 0 otherwise, so a script can
check it between the steps of a rolling restart. Risks affect the exit status
only with --strict. Warnings, replica moves and non-preferred leaders never do.`,
		Example: `  fanfold cluster status
  until fanfold cluster status >/dev/null; do sleep 1; done   # wait until it is healthy
  fanfold cluster status --strict                             # would it survive any one failure?
  fanfold cluster status -o json | jq -r '.findings[].what'`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().BoolVar(&strict, "strict", false, "also fail if there is a risk")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			s, err := admin.CheckCluster(ctx, c)
			if err != nil {
				return err
			}
			if isJSON() {
				err = a.writeJSON(s)
			} else {
				err = a.writeStatus(s)
			}
			switch {
			case err != nil:
				return err
			case !s.Well:
				return fmt.Errorf("the cluster is not healthy: %s", units.Plural(int64(len(s.Problems)), "problem"))
			case strict && !s.Safe:
				return fmt.Errorf("the cluster is healthy, but has %s", units.Plural(int64(len(s.Risks)), "risk"))
			}
			return nil
		})
	}
	return cmd
}

func (a *app) writeStatus(s *admin.Status) error {
	var out strings.Builder
	state := "healthy"
	if !s.Well {
		state = a.outStyle.alert(units.Plural(int64(len(s.Problems)), "problem"))
	}
	if s.Hold != cluster.NoHold {
		state += ", " + a.outStyle.alert("on hold and not resumed")
	}
	risks := "none"
	if len(s.Risks) > 0 {
		risks = a.outStyle.alert(strconv.Itoa(len(s.Risks)))
	}
	fmt.Fprintln(&out, a.outStyle.heading("cluster "+cmp.Or(s.ClusterID, "without an id")))
	fmt.Fprintf(&out, "  state       %s\n  risks       %s\n  nodes       %s\n  metadata    %s\n  partitions  %s\n  leaders     %s\n  moving      %s\n",
		state, risks, nodesLine(s.Nodes), metadataLine(s), partitionLine(s), leaderLine(s), s.Moving.Text())
	if n := len(s.With(finding.Warning)); n > 0 {
		fmt.Fprintf(&out, "  warnings    %s\n", a.outStyle.alert(strconv.Itoa(n)))
	}
	for _, c := range s.CatchingUp {
		fmt.Fprintf(&out, "  behind      %s\n", c.Text())
	}
	if s.FeatureLevel != nil {
		fmt.Fprintf(&out, "  version     %s\n", versionLine(s))
	}
	writeFindings(&out, a.outStyle.alert("Problems:"), s.With(finding.Problem))
	writeFindings(&out, a.outStyle.alert("Warnings:"), s.With(finding.Warning))
	writeFindings(&out, a.outStyle.alert("Risks:"), s.With(finding.Risk))
	writeFindings(&out, a.outStyle.heading("Notes:"), s.With(finding.Note))
	_, err := a.stdout.Write([]byte(out.String()))
	return err
}

// writeFindings writes findings under a title, if there are any.
func writeFindings(out *strings.Builder, title string, findings []admin.Finding) {
	if len(findings) == 0 {
		return
	}
	if out.Len() > 0 {
		out.WriteByte('\n')
	}
	fmt.Fprintln(out, title)
	for _, f := range findings {
		fmt.Fprintf(out, "  %s\n", f.What)
		if f.Fix != "" {
			fmt.Fprintf(out, "    → %s\n", f.Fix)
		}
	}
}

func findingsOf(risks []admin.Risk) (findings []admin.Finding) {
	for _, r := range risks {
		findings = append(findings, r.Finding)
	}
	return findings
}

func nodesLine(nodes []*admin.Node) string {
	var running, outOfService int
	for _, n := range nodes {
		if n.Up || n.Outage != "" {
			running++
		}
		if n.Outage != "" {
			outOfService++
		}
	}
	text := fmt.Sprintf("%d of %d up", running, len(nodes))
	if running == len(nodes) {
		text = strconv.Itoa(running) + " up"
	}
	if outOfService > 0 {
		text += fmt.Sprintf(", %d out of service", outOfService)
	}
	return text
}

// versionLine says which releases the nodes run, and how far an upgrade has come.
func versionLine(s *admin.Status) string {
	text := fmt.Sprintf("%s, feature level %d", s.VersionsText(), s.FeatureLevel.Current)
	switch {
	case s.FeatureLevel.FinalizationPending:
		return text + " (finalization pending)"
	case s.FeatureLevel.Held:
		return text + " (held)"
	}
	return text
}

func metadataLine(s *admin.Status) string {
	m := s.Metadata
	switch {
	case m == nil:
		return "-"
	case m.Leader < 0:
		return cmp.Or(m.Problem, "no leader")
	}
	text := fmt.Sprintf("node %d leads, epoch %d, voters %s", m.Leader, m.Epoch, admin.JoinIDs(m.Voters))
	if len(m.Silent) > 0 {
		text += ", no response from " + admin.JoinIDs(m.Silent)
	}
	return text
}

func partitionLine(s *admin.Status) string {
	if s.Partitions == 0 {
		return "none"
	}
	text := fmt.Sprintf("%s of %s, %s", units.FormatCount(int64(s.Partitions)), units.Plural(int64(s.Topics), "topic"), units.Plural(int64(s.Replicas), "replica"))
	if len(s.Offline)+len(s.UnderReplicated) == 0 {
		return text + ", all in sync"
	}
	return text + fmt.Sprintf(": %s offline, %s under-replicated", units.FormatCount(int64(len(s.Offline))), units.FormatCount(int64(len(s.UnderReplicated))))
}

// shownLeaders is the largest number of nodes in the line about leaders.
const shownLeaders = 12

// leaderLine says how many partitions each node leads.
func leaderLine(s *admin.Status) string {
	var parts []string
	for _, n := range s.Nodes {
		if n.Up {
			parts = append(parts, fmt.Sprintf("node %d: %s", n.ID, units.FormatCount(int64(n.Leaders))))
		}
	}
	if len(parts) > shownLeaders {
		parts = append(parts[:shownLeaders], "…")
	}
	return cmp.Or(strings.Join(parts, ", "), "-")
}
