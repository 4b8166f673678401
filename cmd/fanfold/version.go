package main

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	sourceversion "github.com/fanfold/fanfold/internal/version"
)

// The linker sets these for a release, as in -X main.version=1.2.3. Other builds use the version number
// in the source, and what the go command has recorded.
var version, commit, commitTime, modified string

// pseudoVersion matches the version that the go command gives a commit without a tag. Its group is the commit.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})(?:\+dirty)?$`)

// versionInfo is what `version` tells.
type versionInfo struct {
	Version  string `json:"version"`
	Commit   string `json:"commit,omitempty"`
	Time     string `json:"commit_time,omitempty"`
	Modified bool   `json:"modified,omitempty"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// readVersion gathers what the linker and the Go tool wrote into the binary.
func readVersion() versionInfo {
	v := versionInfo{
		Version: version, Commit: commit, Time: commitTime, Modified: modified == "true",
		Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return v.complete(info)
}

// complete adds what the go command has recorded about the build.
func (v versionInfo) complete(info *debug.BuildInfo) versionInfo {
	tag := ""
	if match := pseudoVersion.FindStringSubmatch(info.Main.Version); match != nil {
		v.Commit = cmp.Or(v.Commit, match[1]) // `go install …@COMMIT` records the commit nowhere else
	} else if info.Main.Version != "(devel)" {
		tag = strings.TrimPrefix(info.Main.Version, "v")
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Commit = s.Value
		case "vcs.time":
			v.Time = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	v.Version = cmp.Or(v.Version, tag, v.untagged())
	return v
}

// untagged returns the version of a build that is not a release: the number in the source, with the commit as
// build metadata. Nodes report only this string, so it must be enough to tell two builds apart.
func (v versionInfo) untagged() string {
	if v.Commit == "" {
		return sourceversion.Number
	}
	version := fmt.Sprintf("%s+%.12s", sourceversion.Number, v.Commit)
	if v.Modified {
		version += ".dirty"
	}
	return version
}

func newVersion(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Show the version of this program",
		Long:  "Shows the version, the commit it was built from, and the Go version and platform\nit was built with.",
		Example: `  fanfold version
  fanfold version -o json
  fanfold --version`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	isJSON := addOutput(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		v := readVersion()
		if isJSON() {
			return a.writeJSON(v)
		}
		source := cmp.Or(v.Commit, "unknown")
		if v.Modified {
			source += " (modified)"
		}
		_, err := fmt.Fprintf(a.stdout, "fanfold   %s\ncommit    %s\ngo        %s\nplatform  %s\n", v.Version, source, v.Go, v.Platform)
		return err
	}
	return cmd
}
