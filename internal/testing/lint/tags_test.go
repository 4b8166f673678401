package lint_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The parts of a test file's build constraint: the tier, and conditions that only narrow it.
const (
	tierTags  = `(ci|processes|stress|ci && processes|\(ci \|\| processes\))`
	condition = `!?(linux|darwin|windows|unix|race)`
)

// knownConstraint matches the constraints for which .ci/steps.sh has a step.
var knownConstraint = regexp.MustCompile(`^(ci \|\| processes|(` + tierTags + `|` + condition + `)( && ` + condition + `)*)$`)

func TestKnownConstraints(t *testing.T) {
	for constraint, want := range map[string]bool{
		"ci": true, "ci || processes": true, "(ci || processes) && unix": true, "processes && unix && !linux": true, "!linux": true,
		"process": false, "processes || stress": false, "ci || processes && unix": false, "!ci": false,
	} {
		if got := knownConstraint.MatchString(constraint); got != want {
			t.Errorf("%q is known: %t, want %t", constraint, got, want)
		}
	}
}

// Go ignores a file with a mistyped tag without any message, so its tests would never run.
func TestBuildConstraintsOfTests(t *testing.T) {
	buildLine := regexp.MustCompile(`(?m)^//go:build (.*?)\r?$`)
	otherModule := regexp.MustCompile(`/(interop|deploy/check|deploy/dist)/`)
	tierTag := regexp.MustCompile(`\b(ci|processes)\b`)
	found := 0
	err := filepath.WalkDir(repository, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := entry.Name()
		if entry.IsDir() && path != repository && (strings.HasPrefix(name, ".") || name == "node_modules" || name == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		head, _, _ := strings.Cut("\n"+string(text), "\npackage ")
		if line := buildLine.FindStringSubmatch(head); line != nil {
			found++
			if otherModule.MatchString(filepath.ToSlash(path)) && tierTag.MatchString(line[1]) {
				t.Errorf("%s: .ci/run sets the tags ci and processes only in the main module. Remove the constraint %q", path, line[1])
			}
			if !knownConstraint.MatchString(line[1]) {
				t.Errorf("%s: .ci/run may never run a file with the constraint %q. Use ci or processes, followed by conditions such as && linux", path, line[1])
			}
		}
		return nil
	})
	if err != nil || found == 0 {
		t.Fatalf("%d files have a constraint: %v", found, err)
	}
}
