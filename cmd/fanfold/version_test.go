//go:build ci || processes

package main

import (
	"runtime/debug"
	"testing"

	sourceversion "github.com/fanfold/fanfold/internal/version"
)

func TestVersionOfABuild(t *testing.T) {
	const (
		number = sourceversion.Number
		short  = "0123456789ab"
		full   = short + "cdef0123456789abcdef01234567"
	)
	clean := []debug.BuildSetting{{Key: "vcs.revision", Value: full}, {Key: "vcs.modified", Value: "false"}}
	dirty := []debug.BuildSetting{{Key: "vcs.revision", Value: full}, {Key: "vcs.modified", Value: "true"}}
	for _, c := range []struct {
		name, linker, module string
		settings             []debug.BuildSetting
		version, commit      string
	}{
		{"no build information", "", "", nil, number, ""},
		{"source without git", "", "(devel)", nil, number, ""},
		{"clone without tags", "", "v0.0.0-20260304050607-" + short, clean, number + "+" + short, full},
		{"uncommitted changes", "", "v0.0.0-20260304050607-" + short + "+dirty", dirty, number + "+" + short + ".dirty", full},
		{"go install of a commit", "", "v0.5.1-0.20260304050607-" + short, nil, number + "+" + short, short},
		{"go install of a tag", "", "v1.2.3-rc.1", nil, "1.2.3-rc.1", ""},
		{"tagged commit", "", "v1.2.3", clean, "1.2.3", full},
		{"linker flag", "2.0.0", "v1.2.3", clean, "2.0.0", full},
	} {
		got := versionInfo{Version: c.linker}.complete(&debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings})
		if got.Version != c.version || got.Commit != c.commit {
			t.Errorf("%s: version %q and commit %q, want %q and %q", c.name, got.Version, got.Commit, c.version, c.commit)
		}
	}
}
