package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
)

func newExport(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "export",
		Short: "Write what the cluster has as a file for fanfold apply",
		Long: `Writes the topics, queues, exchanges, bindings, policies, SNS topics and subscriptions,
schedules, users, ACLs and quotas of the cluster to standard output.

It has no jobs or records, for which there is fanfold backup, and no passwords or other
secrets. It fails if you may not see everything.`,
		Example: `  fanfold export > queues.yaml
  fanfold export --schema > fanfold.schema.json`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	})
	output := choice("yaml", "json")
	addChoice(cmd, output, "output", "o", "how to write the result")
	schema := cmd.Flags().Bool("schema", false, "write the JSON Schema of such files, for editors; this needs no broker")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		asJSON := json.NewEncoder(a.stdout) // writeJSON would respell names such as retention.ms
		asJSON.SetIndent("", "  ")
		if *schema {
			return asJSON.Encode(declared.Schema())
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			file, notes, err := apply.Export(ctx, c)
			if err != nil {
				return err
			}
			for _, note := range notes {
				fmt.Fprintln(a.stderr, "note:", note)
			}
			if output.value == "json" {
				return asJSON.Encode(file)
			}
			return file.WriteYAML(closableOutput{a.data})
		})
	}
	return cmd
}
