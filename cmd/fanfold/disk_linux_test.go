//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/internal/testing/disktest"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// resumeWithin is how long a broker may take to write again on its own once the
// disk has space.
const resumeWithin = readyWithin

// diskBytes is the size of a disk that is not to be full: its file has holes.
const diskBytes = disktest.MaxBytes

// mountDisk mounts a disk for the time of the test, or skips it.
func mountDisk(t *testing.T, at string, mount func() error) {
	t.Helper()
	if err := tryMountDisk(t, at, mount); err != nil {
		t.Skip(err)
	}
}

// tryMountDisk mounts a disk for the time of the test, where that is possible.
func tryMountDisk(t *testing.T, at string, mount func() error) error {
	t.Helper()
	if err := os.MkdirAll(at, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := mount(); err != nil {
		return fmt.Errorf("a disk of its own cannot be mounted here: %w", err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			if err := os.CopyFS(at+".copy", os.DirFS(at)); err != nil {
				t.Logf("copy the disk: %v", err)
			}
		}
		disktest.Unmount(t, at)
	})
	return nil
}

// awaitStorageErrors writes until each topic answers with a storage error.
func (p *probe) awaitStorageErrors(topics ...string) {
	t := p.l.t
	t.Helper()
	for _, topic := range topics {
		for began := time.Now(); ; {
			err := p.try(t.Context(), topic)
			if errors.Is(err, kerr.KafkaStorageError) {
				t.Logf("%s: %v", topic, err)
				break
			}
			if err != nil {
				t.Logf("%s: meanwhile: %v", topic, err)
			}
			if !p.server.Running() {
				t.Fatalf("the broker ended: %s", p.server.Stderr())
			}
			if time.Since(began) > readyWithin {
				t.Fatalf("%s is still written to; the last answer: %v", topic, err)
			}
			pause(t.Context(), 5*time.Millisecond)
		}
	}
}

// awaitWritable writes until each topic takes it.
func (p *probe) awaitWritable(topics ...string) {
	t := p.l.t
	t.Helper()
	began := time.Now()
	for _, topic := range topics {
		for err := p.try(t.Context(), topic); err != nil; err = p.try(t.Context(), topic) {
			if time.Since(began) > resumeWithin {
				t.Fatalf("%s takes no records after %s: %v", topic, resumeWithin, err)
			}
			pause(t.Context(), 20*time.Millisecond)
		}
	}
	t.Logf("all topics take records again after %d ms", time.Since(began).Milliseconds())
}

// TestDiskThatIsFull fills the disk below a broker that two topics are written
// to: what was acknowledged is not lost and is read meanwhile, and once there is
// space everything goes on by itself.
func TestDiskThatIsFull(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	disk := filepath.Join(s.root, "disk")
	mountDisk(t, disk, func() error { return disktest.MountTmpfs(disk, 96<<20) })
	s.dataDir = filepath.Join(disk, "data")
	ballast := filepath.Join(disk, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 64<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	s.start()
	l := newLoad(t, s.target(), 1, plainTopic, rollsTopic)
	l.begin()
	p := l.newProbe(s)
	p.awaitStorageErrors(plainTopic, rollsTopic)
	s.administerWithoutSpace()
	s.Kill()
	s.start()
	s.administerWithoutSpace()
	// Long enough for the broker to have tried again several times.
	readings := 0
	for began := time.Now(); time.Since(began) < 5*time.Second; readings++ {
		s.countAll(plainTopic)
		s.countAll(rollsTopic)
	}
	t.Logf("everything was read %d times while the disk was full", readings)
	p.awaitStorageErrors(plainTopic, rollsTopic)
	before := l.produced.Load()

	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	p.awaitWritable(plainTopic, rollsTopic)
	for began := time.Now(); l.produced.Load() == before && time.Since(began) < resumeWithin; {
		pause(t.Context(), 10*time.Millisecond)
	}
	l.end()
	t.Logf("figures: %d records were acknowledged before there was space, %d after", before, l.produced.Load()-before)
	if l.produced.Load() == before {
		t.Error("producers did not go on")
	}
	s.Kill()
	s.start()
	l.readAgain()
	l.check()
}

// readAgain reads everything once more, after a restart.
func (l *load) readAgain() {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	for _, topic := range l.topics {
		if err := l.readFinally(ctx, topic, topic); err != nil {
			l.t.Errorf("after a restart: %v", err)
		}
	}
}

// administerWithoutSpace creates and deletes topics, as somebody does who needs
// space: the broker left itself enough for that.
func (s *server) administerWithoutSpace() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	admin := s.admin()
	for n := range 20 {
		topic := fmt.Sprintf("without-space-%d", n)
		if _, err := admin.CreateTopic(ctx, 3, 1, nil, topic); err != nil {
			s.t.Errorf("create a topic without space: %v", err)
		}
		if _, err := admin.DeleteTopic(ctx, topic); err != nil {
			s.t.Errorf("delete a topic without space: %v", err)
		}
		if !s.Running() {
			s.t.Fatalf("the broker ended: %s", s.Stderr())
		}
	}
}

// TestDiskThatFailsLosesNothingAcknowledged writes to a broker whose disk fails
// for every call from one moment on, and forgets what was not synced, as after a
// loss of power. What was acknowledged, and what anybody has read, is there when
// the disk works again.
func TestDiskThatFailsLosesNothingAcknowledged(t *testing.T) {
	t.Parallel()
	rounds := longtest.Size(t, 2, 2, 10)
	s := newServer(t)
	disk := filepath.Join(s.root, "disk")
	image := filepath.Join(s.root, "image")
	mount := func() error { return disktest.MountImage(image, disk) }
	if err := disktest.MakeImage(image, diskBytes); err != nil {
		t.Skipf("no file system can be made: %v", err)
	}
	mountDisk(t, disk, mount)
	s.dataDir = filepath.Join(disk, "data")
	s.start()
	l := newLoad(t, s.target(), longtest.Seed(t), plainTopic, rollsTopic, trimmedTopic)
	l.begin()
	random := rand.New(rand.NewPCG(l.seed, 0))
	for range rounds {
		waitFor(s, time.Duration(500+random.IntN(1000))*time.Millisecond)
		s.freeze()
		if err := disktest.ShutDown(disk); err != nil {
			t.Skipf("the file system cannot be made to fail: %v", err)
		}
		s.thaw()
		l.newProbe(s).awaitStorageErrors(plainTopic)
		s.Kill()
		disktest.Unmount(t, disk)
		if err := mount(); err != nil {
			t.Fatalf("mount again: %v", err)
		}
		s.start()
	}
	l.end()
	t.Logf("figures: the disk failed %d times", rounds)
	l.check()
	s.Kill() // before the disk is unmounted
}

// freeze stops the process, and waits until no system call of it is under way.
// (An fdatasync during which ext4 is shut down may succeed all the same, and
// what it should have synced is lost: that says nothing of a broker.)
func (s *server) freeze() {
	s.t.Helper()
	if err := unix.Kill(s.PID(), unix.SIGSTOP); err != nil {
		s.t.Fatal(err)
	}
	for began := time.Now(); ; {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", s.PID()))
		if err != nil {
			s.t.Fatal(err)
		}
		stopped := 0
		for _, thread := range threads {
			text, err := os.ReadFile(thread)
			if _, rest, found := strings.Cut(string(text), ") "); err == nil && found && strings.HasPrefix(rest, "T") {
				stopped++
			}
		}
		if stopped == len(threads) && stopped > 0 {
			return
		}
		if time.Since(began) > readyWithin {
			s.t.Fatalf("%d of %d threads have stopped", stopped, len(threads))
		}
		pause(context.Background(), time.Millisecond)
	}
}

// thaw lets the process go on.
func (s *server) thaw() {
	s.t.Helper()
	if err := unix.Kill(s.PID(), unix.SIGCONT); err != nil {
		s.t.Fatal(err)
	}
}
