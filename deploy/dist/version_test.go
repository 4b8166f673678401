package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// number stands for the version number in the source.
const number = "1.2.3"

func TestReadNumber(t *testing.T) {
	if got, err := readNumber(source); err != nil || !isVersion("v"+got) {
		t.Errorf("the source has the version %q; error: %v", got, err)
	}
}

func TestStamp(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	at := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	for _, c := range []struct {
		asked                  string
		checkout               checkout
		version, debian, image string
	}{
		{"v1.2.3", checkout{}, "1.2.3", "1.2.3", "1.2.3"},
		{"1.2.3-rc.1", checkout{commit, at, false, "v1.0.0", true}, "1.2.3-rc.1", "1.2.3~rc.1", "1.2.3-rc.1"},
		{"1.2.3+my-build", checkout{}, "1.2.3+my-build", "1.2.3+my.build", "1.2.3_my-build"},
		{"", checkout{commit, at, false, "v1.2.3", true}, "1.2.3", "1.2.3", "1.2.3"},
		{"", checkout{commit, at, true, "v1.2.3", true}, "1.2.3+dirty", "1.2.3+dirty", "1.2.3_dirty"},
		{"", checkout{commit, at, false, "v1.2.3", false}, "1.2.4-0.20260304050607-0123456789ab", "1.2.4~0.20260304050607.0123456789ab", "1.2.4-0.20260304050607-0123456789ab"},
		{"", checkout{commit, at, false, "v1.1.0", false}, "1.2.3", "1.2.3", "1.2.3"},
		{"", checkout{commit, at, false, "v1.2.3-rc.1", true}, "1.2.3-rc.1", "1.2.3~rc.1", "1.2.3-rc.1"},
		{"", checkout{commit, at, false, "", false}, "1.2.3", "1.2.3", "1.2.3"},
		{"", checkout{commit, at, true, "", false}, "1.2.3+dirty", "1.2.3+dirty", "1.2.3_dirty"},
		{"", checkout{}, "1.2.3", "1.2.3", "1.2.3"},
	} {
		s, err := newStamp(c.asked, number, c.checkout, "")
		if err != nil || s.version != c.version || s.debianVersion() != c.debian || s.imageTag() != c.image {
			t.Errorf("%+v: got %s, %s, %s, %v", c, s.version, s.debianVersion(), s.imageTag(), err)
		}
	}
	for _, version := range []string{"1.2", "latest", "1.2.3 -X a=b", "../1.2.3", "v"} {
		if _, err := newStamp(version, number, checkout{}, ""); err == nil {
			t.Errorf("the version %q is accepted", version)
		}
	}
	for epoch, year := range map[string]int{"": 2026, "1000000000": 2001, "0": 1980} {
		if s, err := newStamp("", number, checkout{commit: commit, committed: at}, epoch); err != nil || s.time.Year() != year {
			t.Errorf("SOURCE_DATE_EPOCH=%s: %v, %v", epoch, s.time, err)
		}
	}
	if _, err := newStamp("", number, checkout{}, "today"); err == nil {
		t.Error("SOURCE_DATE_EPOCH=today is accepted")
	}
}

func TestWarnings(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	for _, c := range []struct {
		asked    string
		checkout checkout
		want     string
	}{
		{"1.2.3", checkout{}, ""},
		{"1.2.3", checkout{commit: commit, tag: "v1.2.3", tagged: true}, ""},
		{"", checkout{commit: commit, tag: "v1.2.3", tagged: true, modified: true}, ""},
		{"1.2.3", checkout{commit: commit, modified: true}, "uncommitted changes"},
		{"1.2.4", checkout{commit: commit, tag: "v1.2.3", tagged: true}, "has the tag v1.2.3"},
		{"", checkout{commit: commit}, "set VERSION=1.2.3+0123456789ab"},
		{"1.2.3+0123456789ab", checkout{commit: commit}, ""},
		{"", checkout{commit: commit, tag: "v1.2.3-rc.1", tagged: true}, ""},
		{"", checkout{commit: commit, tag: "v1.3.0", tagged: true}, "the Helm chart have the version 1.2.3"},
	} {
		s, err := newStamp(c.asked, number, c.checkout, "")
		if got := strings.Join(s.warnings(), "; "); err != nil || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

func TestReadCheckout(t *testing.T) {
	needGit(t)
	dir := t.TempDir()
	env := []string{"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_CONFIG_NOSYSTEM=1", "GIT_DIR=" + filepath.Join(dir, ".git"), "GIT_WORK_TREE=" + dir}
	git := func(args ...string) {
		t.Helper()
		must(t, dir, env, append([]string{"git", "-c", "user.name=a", "-c", "user.email=a@example.com"}, args...)...)
	}
	want := func(dir, pattern string) {
		t.Helper()
		if v := readCheckout(t.Context(), dir).version("1.2.0"); !regexp.MustCompile("^" + pattern + "$").MatchString(v) {
			t.Errorf("the version is %s, want %s", v, pattern)
		}
	}
	want(dir, `v1\.2\.0`)
	git("init")
	git("commit", "--allow-empty", "-m", "first")
	want(dir, `v1\.2\.0`)
	git("tag", "-a", "-m", "a release", "v1.2.3")
	want(dir, `v1\.2\.3`)
	git("commit", "--allow-empty", "-m", "second")
	git("tag", "nightly")
	want(dir, `v1\.2\.4-0\.\d{14}-\w{12}`)
	writeFile(t, filepath.Join(dir, "unpacked", "go.mod"), "")
	want(dir, `v1\.2\.4-0\.\d{14}-\w{12}\+dirty`)
	want(filepath.Join(dir, "unpacked"), `v1\.2\.0`)

	for _, tree := range documentTrees {
		writeFile(t, filepath.Join(dir, tree, "tracked"), "")
	}
	git("add", ".")
	writeFile(t, filepath.Join(dir, "deploy", "prometheus", "password"), "")
	r := release{root: dir, stamp: stamp{checkout: readCheckout(t.Context(), dir)}}
	files, err := r.documents(t.Context())
	if err != nil || len(files) != len(documentTrees) || slices.ContainsFunc(files, func(f file) bool { return !strings.HasSuffix(f.name, "/tracked") }) {
		t.Errorf("a release would have %v, and should have only the tracked files; error: %v", files, err)
	}
}
