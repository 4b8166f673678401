package main

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
)

func (a *app) leadByPreferred(ctx context.Context, c *admin.Client, execute, asJSON bool) error {
	results, failures, err := admin.ElectPreferred(ctx, c, execute)
	if err != nil {
		return err
	}
	if err := a.writeElected(results, execute, asJSON); err != nil {
		return err
	}
	return a.report(failures)
}

func (a *app) writeElected(results []admin.ElectedLeader, execute, asJSON bool) error {
	if asJSON {
		return a.writeJSON(results)
	}
	if len(results) == 0 {
		_, err := fmt.Fprintln(a.stdout, "No partition has to change its leader.")
		return err
	}
	t := a.newTable(table.Left("TOPIC"), table.Right("PARTITION"), table.Right("FROM"), table.Right("TO"), table.Left("RESULT"))
	for _, r := range results {
		t.Row(r.Topic, r.Partition, r.From, r.To, r.Result)
	}
	if err := t.Write(a.stdout); err != nil || execute {
		return err
	}
	_, err := fmt.Fprintf(a.stdout, "\nNothing was changed: --execute does it.\n")
	return err
}
