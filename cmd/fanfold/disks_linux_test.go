//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/testing/disktest"
)

// TestTopicsOnOtherDisks has all topics on one disk and one of them on another, by links,
// as people do who need space: each disk counts for what is on it.
func TestTopicsOnOtherDisks(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	s.createTopic("linked", 1)
	s.createTopic("plain", 1)
	topics, err := s.admin().ListTopics(t.Context(), "linked")
	if err != nil {
		t.Fatal(err)
	}
	s.stop()
	big, small := disktest.Tmpfs(t, 300<<20), disktest.Tmpfs(t, 100<<20)
	t.Cleanup(func() { s.Kill() }) // before they are unmounted
	all := filepath.Join(s.dataDir, "topics")
	id := topics["linked"].ID
	own := filepath.Join(all, fmt.Sprintf("%x", id[:]))
	moveTo(t, own, filepath.Join(small, "linked"))
	moveTo(t, all, filepath.Join(big, "topics"))
	s.start()

	l := newLoad(t, s.target(), 1)
	p := l.newProbe(s)
	p.awaitWritable("linked", "plain")
	for path, want := range map[string]struct {
		topic string
		total int64
	}{s.dataDir: {"plain", 300 << 20}, small: {"linked", 100 << 20}} {
		if got := s.logDir(path); got.total != want.total || got.topics != want.topic {
			t.Errorf("%s has %q on %d bytes, want %+v", path, got.topics, got.total, want)
		}
	}

	ballast, err := disktest.Fill(small)
	if err != nil {
		t.Fatal(err)
	}
	p.awaitStorageErrors("linked")
	p.awaitWritable("plain")
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	p.awaitWritable("linked")
	if _, err := disktest.Fill(big); err != nil {
		t.Fatal(err)
	}
	p.awaitStorageErrors("plain")
	p.awaitWritable("linked")

	if _, err := s.admin().DeleteTopic(t.Context(), "linked"); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); ; pause(t.Context(), 10*time.Millisecond) {
		left, err := filepath.Glob(filepath.Join(small, "linked", "*"))
		if _, linkErr := os.Lstat(own); err == nil && len(left) == 0 && errors.Is(linkErr, os.ErrNotExist) {
			break
		}
		if time.Since(began) > readyWithin {
			t.Fatalf("what the deleted topic has left: %v", left)
		}
	}
}

// moveTo moves a directory to another disk and leaves a link to it.
func moveTo(t *testing.T, dir, to string) {
	t.Helper()
	err := os.CopyFS(to, os.DirFS(dir))
	if err == nil {
		err = errors.Join(os.RemoveAll(dir), os.Symlink(to, dir))
	}
	if err != nil {
		t.Fatal(err)
	}
}

type shownDir struct {
	topics string
	total  int64
}

// logDir is what the broker says of a directory.
func (s *server) logDir(path string) (shown shownDir) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	all, err := s.admin().DescribeAllLogDirs(ctx, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	all.Each(func(d kadm.DescribedLogDir) {
		if d.Dir != path {
			return
		}
		shown.total = d.TotalBytes
		d.Topics.Each(func(p kadm.DescribedLogDirPartition) { shown.topics += p.Topic })
	})
	return shown
}
