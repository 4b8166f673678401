package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

// carryOut shows a plan, and carries it out if --execute says so.
func (a *app) carryOut(ctx context.Context, c *admin.Client, plan *admin.Plan, f changeFlags, asJSON bool) error {
	if err := plan.CheckRoom(); err != nil {
		return err
	}
	if !asJSON {
		if err := a.writePlan(plan, f.execute); err != nil {
			return err
		}
	}
	result, err := plan.Result(), error(nil)
	if f.execute {
		var watch func(admin.MoveStatus) error
		if f.wait || plan.AtOnce {
			watch = a.moveLines()
		}
		result, err = plan.Execute(ctx, c, watch)
		var several admin.Failures
		if errors.As(err, &several) {
			err = a.report(several)
		}
	}
	switch {
	case asJSON:
		if err := a.writeJSON(result); err != nil {
			return err
		}
	case err == nil && result.Done:
		_, err = fmt.Fprint(a.stdout, plan.Done)
	case err == nil && result.Executed:
		err = a.tellNext(plan, result.Begun)
	}
	return err
}

// tellNext says how to go on if moves were begun and nobody waits for them.
func (a *app) tellNext(plan *admin.Plan, begun int) error {
	text := ""
	if begun > 0 {
		text = units.Plural(int64(begun), "partition") + " on the move; see how far: fanfold cluster reassign --watch\n"
	}
	_, err := fmt.Fprint(a.stdout, text+plan.Next)
	return err
}

// shownMoves is how many moves a plan shows on a terminal.
const shownMoves = 30

func (a *app) writePlan(plan *admin.Plan, execute bool) error {
	var out strings.Builder
	for _, line := range plan.About {
		fmt.Fprintln(&out, line)
	}
	if len(plan.Moves) == 0 {
		fmt.Fprintln(&out, "No replica has to move.")
	} else if err := a.writeMoves(&out, plan); err != nil {
		return err
	}
	writeFindings(&out, a.outStyle.alert("Risks afterwards:"), findingsOf(plan.Risks()))
	if !execute && !plan.Empty() {
		fmt.Fprintf(&out, "\nNothing was changed: --execute does it.\n")
	}
	_, err := a.stdout.Write([]byte(out.String()))
	return err
}

func (a *app) writeMoves(out *strings.Builder, plan *admin.Plan) error {
	t := a.newTable(table.Left("TOPIC"), table.Right("PARTITION"), table.Left("FROM"), table.Left("TO"), table.Right("TO COPY"))
	moves := slices.Clone(plan.Moves)
	if len(moves) > shownMoves { // the largest, because the almost empty partitions of internal topics would fill the table
		slices.SortStableFunc(moves, func(x, y admin.PlannedMove) int {
			return cmp.Compare(*cmp.Or(y.Bytes, new(int64)), *cmp.Or(x.Bytes, new(int64)))
		})
	}
	for _, m := range moves[:min(len(moves), shownMoves)] {
		t.Row(m.Topic, m.Partition, admin.JoinIDs(m.From), admin.JoinIDs(m.To), sizeText(m.Bytes))
	}
	if err := t.Write(out); err != nil {
		return err
	}
	if more := len(plan.Moves) - shownMoves; more > 0 {
		fmt.Fprintf(out, "and %s more; all: -o json\n", units.FormatCount(int64(more)))
	}
	replicas, bytes := plan.Copies()
	fmt.Fprintf(out, "\n%s to change, %s to fill with %s.\n\n", units.Plural(int64(len(plan.Moves)), "partition"), units.Plural(int64(replicas), "replica"), units.FormatBytes(bytes))
	nodes := a.newTable(table.Right("NODE"), table.Left("REPLICAS"), table.Left("PREFERRED LEADER OF"), table.Left("SIZE"))
	for _, n := range plan.Nodes() {
		nodes.Row(n.ID, changeText(n.Replicas, n.ReplicasAfter), changeText(n.Preferred, n.PreferredAfter), sizeChange(n))
	}
	return nodes.Write(out)
}

func changeText(before, after int) string {
	if before == after {
		return units.FormatCount(int64(before))
	}
	return units.FormatCount(int64(before)) + " → " + units.FormatCount(int64(after))
}

func sizeChange(n admin.PlannedNode) string {
	text := units.FormatBytes(n.Bytes)
	if n.BytesAfter != n.Bytes {
		text += " → " + units.FormatBytes(n.BytesAfter)
	}
	if n.Incomplete {
		return "at least " + text
	}
	return text
}
