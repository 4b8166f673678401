package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// upgradeCommands only warn of a broker that is too old, because an operator needs them to upgrade its cluster, or to mirror it.
// A backup is not among them: as a way back, it must be in a format that the old release can restore.
var upgradeCommands = []string{"fanfold chart", "fanfold cluster", "fanfold export"}

// waitingNodesHint follows that warning, because the older nodes cannot tell a waiting node from a broken one.
const waitingNodesHint = "Nodes that already run the new release serve no clients until all nodes do."

func isUpgradeCommand(cmd *cobra.Command) bool {
	return slices.ContainsFunc(upgradeCommands, func(path string) bool { return strings.HasPrefix(cmd.CommandPath(), path) })
}

// connect is connectToAnyVersion, but it refuses a Fanfold broker that is too old.
func (a *app) connect(ctx context.Context, opts ...kgo.Opt) (*admin.Client, error) {
	c, err := a.connectToAnyVersion(ctx, opts...)
	if err != nil {
		return nil, err
	}
	err = c.CheckVersion(ctx)
	switch {
	case err == nil:
	case a.acceptsOldBrokers:
		a.oldBrokerWarning.Do(func() { fmt.Fprintf(a.stderr, "%s %v\n%s\n", a.errStyle.alert("warning:"), err, waitingNodesHint) })
	default:
		c.Close()
		return nil, err
	}
	return c, nil
}

// connectToAnyVersion returns a client that a broker has answered, or an error that names the addresses
// and says what to do.
func (a *app) connectToAnyVersion(ctx context.Context, opts ...kgo.Opt) (*admin.Client, error) {
	security, err := a.clientSecurity()
	if err != nil {
		return nil, err
	}
	c, err := admin.Connect(ctx, admin.Options{Brokers: a.brokers, Timeout: a.timeout, Version: softwareVersion(), Security: security}, opts...)
	var refused *admin.OptionsError
	if errors.As(err, &refused) {
		return nil, usagef("%s", err)
	}
	return c, err
}

// softwareVersion is the version as ApiVersions allows it (KIP-511).
func softwareVersion() string {
	clean := strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r == '.' || r == '-' {
			return r
		}
		return '-'
	}, readVersion().Version)
	return strings.Trim(clean, "-.")
}

// report writes each error on a line, except the last one, which it returns.
func (a *app) report(failures admin.Failures) error {
	if len(failures) == 0 {
		return nil
	}
	for _, err := range failures[:len(failures)-1] {
		a.complain(err)
	}
	return failures[len(failures)-1]
}

// withClient connects, runs do within the timeout, and closes the client.
func (a *app) withClient(ctx context.Context, do func(context.Context, *admin.Client) error) error {
	c, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return do(ctx, c)
}

// withOpenClient is withClient without a limit of time. do limits each of its requests.
func (a *app) withOpenClient(ctx context.Context, do func(context.Context, *admin.Client) error) error {
	c, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return do(ctx, c)
}
