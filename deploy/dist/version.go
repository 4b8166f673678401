package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// numberFile holds the version number of the source. This module cannot import it, because -root names the source.
const numberFile = "internal/version/version.go"

var numberDeclaration = regexp.MustCompile(`(?m)^const Number = "(.+)"`)

// readNumber returns the version number of the source in root, such as 1.2.3.
func readNumber(root string) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, numberFile))
	if err != nil {
		return "", fmt.Errorf("read the version number: %w", err)
	}
	match := numberDeclaration.FindSubmatch(text)
	if match == nil {
		return "", fmt.Errorf("read the version number: %s does not declare Number", numberFile)
	}
	return string(match[1]), nil
}

// A checkout is what git knows about the source. It is zero for source without git.
type checkout struct {
	commit    string
	committed time.Time
	modified  bool   // files differ from the commit
	tag       string // the nearest version tag in the history, such as v1.2.3
	tagged    bool   // the tag is on the commit itself
}

// readCheckout asks git. It does not ask a repository that merely surrounds root.
func readCheckout(ctx context.Context, root string) checkout {
	if _, err := os.Stat(filepath.Join(root, ".git")); err != nil {
		return checkout{}
	}
	git := func(args ...string) (string, error) {
		out, err := output(ctx, root, nil, append([]string{"git"}, args...)...)
		return strings.TrimSpace(string(out)), err
	}
	var c checkout
	var seconds int64
	var changes string
	head, err := git("log", "-1", "--no-show-signature", "--format=%H %ct")
	if err == nil {
		_, err = fmt.Sscan(head, &c.commit, &seconds)
	}
	if err == nil {
		changes, err = git("status", "--porcelain", "--untracked-files=normal")
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "dist: warning: the commit is unknown: %v\n", err)
		return checkout{}
	}
	c.committed, c.modified = time.Unix(seconds, 0).UTC(), changes != ""
	// This fails if there is no tag.
	if tag, err := git("describe", "--tags", "--abbrev=0", "--match=v[0-9]*.[0-9]*.[0-9]*"); err == nil && isVersion(tag) {
		since, _ := git("rev-list", "--count", tag+"..HEAD")
		c.tag, c.tagged = tag, since == "0"
	}
	return c
}

// isVersion reports whether v is "v" and a semantic version with all three numbers.
func isVersion(v string) bool { return semver.IsValid(v) && semver.Canonical(v)+semver.Build(v) == v }

// version returns the default version of a checkout whose source has the given number. That is usually the number
// itself, but a tag on the commit takes precedence. If the history shows that the number has already been
// released, a later commit gets Go's pseudo-version, which sorts between that release and the next one.
func (c checkout) version(number string) string {
	v := "v" + number
	switch {
	case c.tagged:
		v = c.tag
	case c.tag != "" && semver.Compare(c.tag, v) >= 0:
		v = module.PseudoVersion(semver.Major(c.tag), c.tag, c.committed, c.commit[:12])
	}
	if c.modified {
		return semver.Canonical(v) + "+dirty"
	}
	return v
}

// A stamp is what the files of a release say about their origin.
type stamp struct {
	checkout checkout
	number   string    // the version number in the source
	version  string    // without "v"
	time     time.Time // of every file
}

// newStamp takes the version that was asked for and the value of SOURCE_DATE_EPOCH. If they are
// empty, it takes those of the checkout, whose source has the given number.
func newStamp(version, number string, c checkout, epoch string) (stamp, error) {
	if version == "" {
		version = c.version(number)
	}
	s := stamp{checkout: c, number: number, version: strings.TrimPrefix(version, "v"), time: c.committed}
	if !isVersion("v" + s.version) {
		return stamp{}, fmt.Errorf("the version %q is not a semantic version: use one like 1.2.3 or 1.2.3-rc.1", version)
	}
	if epoch != "" {
		seconds, err := strconv.ParseInt(epoch, 10, 64)
		if err != nil {
			return stamp{}, fmt.Errorf("SOURCE_DATE_EPOCH is %q: set it to seconds since 1970", epoch)
		}
		s.time = time.Unix(seconds, 0).UTC()
	}
	if earliest := time.Date(1980, 1, 1, 0, 0, 0, 0, time.UTC); s.time.Before(earliest) { // that a zip file can store
		s.time = earliest
	}
	return s, nil
}

// warnings returns the reasons why the version may mislead those who get the files.
func (s stamp) warnings() (all []string) {
	c := s.checkout
	if c.modified && !strings.HasSuffix(s.version, "+dirty") {
		all = append(all, fmt.Sprintf("the checkout has uncommitted changes, which the version %s does not show", s.version))
	}
	if c.tagged && semver.Compare(c.tag, "v"+s.version) != 0 {
		all = append(all, fmt.Sprintf("the version is %s, but the commit has the tag %s", s.version, c.tag))
	}
	if c.tagged && !strings.HasPrefix(c.tag+"-", "v"+s.number+"-") {
		all = append(all, fmt.Sprintf("the commit has the tag %s, but %s and the Helm chart have the version %s", c.tag, numberFile, s.number))
	}
	if c.commit != "" && !c.tagged && s.version == s.number {
		all = append(all, fmt.Sprintf("the commit has no version tag, so other commits may also be built as %s: to tell them apart, set VERSION=%[1]s+%.12[2]s", s.version, c.commit))
	}
	return all
}

// linkerFlags sets the variables of cmd/fanfold/version.go.
func (s stamp) linkerFlags() string {
	flags := "-X main.version=" + s.version
	if c := s.checkout; c.commit != "" {
		flags += fmt.Sprintf(" -X main.commit=%s -X main.commitTime=%s -X main.modified=%t", c.commit, c.committed.Format(time.RFC3339), c.modified)
	}
	return flags
}

// debianVersion returns the version as dpkg needs it. There, a tilde makes a pre-release sort before
// its release, and a hyphen would begin the revision of the package.
func (s stamp) debianVersion() string {
	v := s.version
	if semver.Prerelease("v"+v) != "" {
		v = strings.Replace(v, "-", "~", 1)
	}
	return strings.ReplaceAll(v, "-", ".")
}

// imageTag returns the version without the plus sign, which a tag cannot have.
func (s stamp) imageTag() string { return strings.ReplaceAll(s.version, "+", "_") }
