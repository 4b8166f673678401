package proctest

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// LastRelease is the commit of the newest release, 0.8. Its programs and its data must work with today's code.
const LastRelease = "f0ee81b72dcf"

// LastReleaseLevel is the feature level of a cluster that runs LastRelease.
const LastReleaseLevel = 15

// ResultsRelease is the commit of release 0.7, the first with job results and replacing queues.
const ResultsRelease = "5d26893da209"

// ResultsReleaseLevel is the feature level of a cluster that runs ResultsRelease.
const ResultsReleaseLevel = 14

// HistoriesRelease is the commit of release 0.6, the first with job histories and the upgrade hold.
const HistoriesRelease = "6f1b94f2e3d9"

// HistoriesReleaseLevel is the feature level of a cluster that runs HistoriesRelease.
const HistoriesReleaseLevel = 13

// MirrorsRelease is the commit of release 0.5, the first with mirrors and the outbox. It is the oldest release whose
// brokers today's command line and libraries accept.
const MirrorsRelease = "3e4865a70537"

// MirrorsReleaseLevel is the feature level of a cluster that runs MirrorsRelease.
const MirrorsReleaseLevel = 12

// GatewaysRelease is the commit of release 0.3, the first with the HTTP, SQS, SNS and AMQP gateways.
const GatewaysRelease = "f88bf17b8561"

// ReleaseSource returns a directory with the files of a commit. It is in the user's cache, and all tests
// share it: do not change it. The test is skipped if git does not have the commit.
func ReleaseSource(t testing.TB, commit string) (dir string) {
	t.Helper()
	top, err := outputOf(".", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		t.Skipf("the release %s comes from the history of git, which is not here: %v", commit, err)
	}
	root := strings.TrimSpace(string(top))
	if _, err := outputOf(root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		t.Skipf("git does not have the release %s; in a shallow clone, run: git fetch --unshallow", commit)
	}
	return cached(t, filepath.Join(commit, "source"), func(path string) error {
		archive, err := outputOf(root, "git", "archive", "--format=zip", "-0", commit)
		if err != nil {
			return err
		}
		files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
		if err != nil {
			return err
		}
		return os.CopyFS(path, files)
	})
}

// ReleaseBinary returns the program fanfold of a commit. It is built once, and kept beside its ReleaseSource.
func ReleaseBinary(t testing.TB, commit string) (path string) {
	t.Helper()
	source, name := ReleaseSource(t, commit), "fanfold"
	if runtime.GOOS == "windows" {
		name += ".exe"
	}
	return cached(t, filepath.Join(commit, runtime.GOOS+"-"+runtime.GOARCH, name), func(path string) error {
		_, err := outputOf(source, "go", "build", "-trimpath", "-buildvcs=false", "-o", path, "./cmd/fanfold")
		return err
	})
}

// caching keeps the tests of one process from doing the same work side by side.
var caching sync.Mutex

// cached returns the path of a file or directory in the user's cache. If it is missing, create makes it
// under another name first. So no process ever sees a part of it, however many do this at once.
func cached(t testing.TB, name string, create func(path string) error) string {
	t.Helper()
	caching.Lock()
	defer caching.Unlock()
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = t.TempDir() // a user without a home
	}
	path := filepath.Join(cache, "fanfold-releases", name)
	if exists(path) {
		return path
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	scratch, err := os.MkdirTemp(filepath.Dir(path), "unfinished-")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(scratch) }() // what is left there disturbs nobody
	unfinished := filepath.Join(scratch, filepath.Base(path))
	if err := create(unfinished); err != nil {
		t.Fatalf("create %s: %v", path, err)
	}
	if err := os.Rename(unfinished, path); err != nil && !exists(path) { // another process may have been faster
		t.Fatal(err)
	}
	return path
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// outputOf runs a program in dir, and returns its standard output.
func outputOf(dir, program string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}
