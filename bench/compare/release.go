//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// The release that today's Fanfold is compared with. The published results in bench/results carry its version in a
// system's name, so change it only together with new measurements.
const (
	earlierVersion = "0.7"
	earlierCommit  = "5d26893da209"
)

// earlierRelease is that release of Fanfold. It is built once from Git's history, and then cached.
type earlierRelease struct{ goProgram }

func newEarlierRelease(tree, cache string) *earlierRelease {
	return &earlierRelease{goProgram{
		id: fanfoldRelease, text: "Fanfold " + earlierVersion, tree: tree, path: "./cmd/fanfold",
		binary: filepath.Join(cache, "fanfold-"+earlierCommit, "fanfold"), args: fanfoldArgs,
	}}
}

func (r *earlierRelease) install(ctx context.Context) (string, error) {
	const version = earlierVersion + " (" + earlierCommit + ")"
	if _, err := os.Stat(r.binary); err == nil {
		return version, nil
	}
	source, err := os.MkdirTemp("", "fanfold-release-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	for _, cmd := range []*exec.Cmd{
		exec.CommandContext(ctx, "git", "clone", "--shared", "--no-checkout", r.tree, source),
		exec.CommandContext(ctx, "git", "-C", source, "checkout", earlierCommit),
		r.build(ctx, source),
	} {
		if err := quietly(cmd); err != nil {
			return "", fmt.Errorf("build release %s, which requires the full Git history: %w", version, err)
		}
	}
	return version, nil
}
