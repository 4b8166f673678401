package main

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func newCompletion(a *app) *cobra.Command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return &cobra.Command{
		Use:   "completion bash|zsh|fish|powershell",
		Short: "Generate a shell completion script",
		Long: `Writes a shell completion script to standard output. The script completes
commands, flags and flag values, and also topic names if a broker responds
quickly.`,
		Example: `  source <(fanfold completion bash)                                  # this bash
  echo 'source <(fanfold completion bash)' >> ~/.bashrc              # every bash
  fanfold completion zsh > "${fpath[1]}/_fanfold"                    # zsh
  fanfold completion fish > ~/.config/fish/completions/fanfold.fish  # fish
  fanfold completion powershell | Out-String | Invoke-Expression     # PowerShell`,
		Args:      withUsage(cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs)),
		ValidArgs: shells,
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			switch args[0] {
			case "bash":
				return completeBash(root, a.stdout)
			case "zsh":
				return root.GenZshCompletion(a.stdout)
			case "fish":
				return root.GenFishCompletion(a.stdout, true)
			default:
				return root.GenPowerShellCompletionWithDesc(a.stdout)
			}
		},
	}
}

//go:embed completion.bash
var bashFunctions string

// completeBash writes cobra's script for bash. That script calls functions of the package
// bash-completion, which few minimal machines have. So this one brings functions of its own.
func completeBash(root *cobra.Command, out io.Writer) error {
	var script bytes.Buffer
	if err := root.GenBashCompletionV2(&script, true); err != nil {
		return err
	}
	text := strings.NewReplacer("_get_comp_words_by_ref", "__fanfold_get_comp_words", "_filedir", "__fanfold_filedir").Replace(script.String())
	_, err := io.WriteString(out, text+bashFunctions)
	return err
}

// completeNames offers names that a broker tells within a second, except those that are arguments
// already. If most is above 0, only so many arguments are names.
func (a *app) completeNames(most int, list func(context.Context, *admin.Client) ([]string, error)) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if most > 0 && len(args) >= most {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		quick, cancel := context.WithTimeout(cmd.Context(), time.Second)
		defer cancel()
		a.timeout = time.Second
		var names []string
		// Completion that fails offers nothing.
		_ = a.withClient(quick, func(ctx context.Context, c *admin.Client) (err error) {
			names, err = list(ctx, c)
			return err
		})
		names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(args, name) })
		return slices.Compact(names), cobra.ShellCompDirectiveNoFileComp
	}
}

func (a *app) completeTopics(most int) cobra.CompletionFunc {
	return a.completeNames(most, func(ctx context.Context, c *admin.Client) ([]string, error) {
		topics, err := c.Admin.ListTopics(ctx)
		return topics.Names(), err
	})
}

func (a *app) completeGroups(most int) cobra.CompletionFunc {
	return a.completeNames(most, func(ctx context.Context, c *admin.Client) (names []string, err error) {
		groups, failures := admin.ListGroups(ctx, c, nil, nil)
		for i := range groups {
			names = append(names, groups[i].Name)
		}
		return names, errors.Join(failures...)
	})
}

// completeQueues offers the topics that share groups work on.
func (a *app) completeQueues(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
	return a.completeNames(1, func(ctx context.Context, c *admin.Client) (names []string, err error) {
		queues, err := admin.FindQueues(ctx, c, queuewire.List{})
		for i := range queues {
			names = append(names, queues[i].Topic)
		}
		return names, err
	})(cmd, args, word)
}
