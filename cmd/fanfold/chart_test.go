//go:build ci || processes

package main

import (
	"testing"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

// This hook also runs when Helm rolls back to this release, after a later one has raised the level.
func TestPreUpgradeRefusesAClusterAboveItsLevel(t *testing.T) {
	t.Parallel()
	cfg := servertest.Config(t, nil)
	cfg.Node.MaxFeatureLevel = node.FeatureLevel + 1
	useBrokers(t, servertest.Start(t, cfg).Advertised["PLAINTEXT"])
	fail(t, exitFailed, "keep the newer image", "", "chart", "pre-upgrade", "--nodes", "3")
}
