//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/internal/testing/disktest"
)

// smallDisk puts a node's data on a disk of its own that is nearly full, or skips
// the test. empty makes space.
func (f *fleet) smallDisk(id int32) (empty func()) {
	f.t.Helper()
	s := f.node(id)
	disk := filepath.Join(s.root, "disk")
	mountDisk(f.t, disk, func() error { return disktest.MountTmpfs(disk, 96<<20) })
	f.t.Cleanup(f.kill) // before the disk is unmounted
	s.dataDir = filepath.Join(disk, "data")
	ballast := filepath.Join(disk, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 64<<20), 0o600); err != nil {
		f.t.Fatal(err)
	}
	return func() {
		if err := os.Remove(ballast); err != nil {
			f.t.Fatal(err)
		}
	}
}

// fillRest takes the rest of a small disk's space for records. Once producers are refused, records only trickle in, and a
// slow machine would need minutes for that.
func (f *fleet) fillRest(id int32) {
	f.t.Helper()
	const left = 4 << 20 // logs keep 4.8 MiB of this disk free
	ballast := filepath.Join(f.node(id).root, "disk", "ballast")
	var space unix.Statfs_t
	if err := unix.Statfs(ballast, &space); err != nil {
		f.t.Fatal(err)
	}
	file, err := os.OpenFile(ballast, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		f.t.Fatal(err)
	}
	_, err = file.Write(make([]byte, max(0, int(space.Bavail)*int(space.Bsize)-left)))
	if err = errors.Join(err, file.Close()); err != nil {
		f.t.Fatal(err)
	}
}

// awaitOffline waits until a node with a small disk says that replicas of its own are offline.
func (f *fleet) awaitOffline(id int32) {
	f.t.Helper()
	c, filled := f.client(), false
	for began := time.Now(); ; f.wait(10 * time.Millisecond) {
		resp, err := f.metadata(context.Background(), c, id)
		if err == nil && showsOffline(resp, id) {
			f.t.Logf("node %d has an offline replica after %d ms", id, time.Since(began).Milliseconds())
			return
		}
		if time.Since(began) > 20*time.Second && !filled {
			f.fillRest(id)
			filled = true
		}
		if time.Since(began) > 90*time.Second {
			f.t.Fatalf("no replica of node %d is offline: %v", id, err)
		}
	}
}

func showsOffline(resp *kmsg.MetadataResponse, id int32) bool {
	for i := range resp.Topics {
		for _, p := range resp.Topics[i].Partitions {
			if slices.Contains(p.OfflineReplicas, id) {
				return true
			}
		}
	}
	return false
}

// TestClusterNodeWithFullDisk fills the disk of one node of a cluster, then of
// two: with one, everything goes on without it; with two, nothing that is
// acknowledged is lost, and once there is space all go on by themselves.
func TestClusterNodeWithFullDisk(t *testing.T) {
	t.Parallel()
	_, seed := clusterKills(t, 0)
	for _, full := range []int32{1, 2} {
		t.Run(fmt.Sprintf("%d of 3", full), func(t *testing.T) {
			f := newFleet(t, 3)
			var empty []func()
			for id := range full {
				empty = append(empty, f.smallDisk(id+1))
			}
			f.start()
			l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, pulseTopic)
			l.begin()
			c := newChaos(f, l.seed)
			c.pulse = l.newPulse()
			for id := range full {
				f.awaitOffline(id + 1)
			}
			if full == 1 {
				// Long enough for the node to try again several times.
				for range 3 {
					c.pulse.measure("a disk full", func() { f.wait(time.Second) })
				}
			} else {
				f.wait(3 * time.Second)
			}
			before := l.produced.Load()
			for _, free := range empty {
				free()
			}
			for began := time.Now(); l.produced.Load() == before; f.wait(10 * time.Millisecond) {
				if time.Since(began) > resumeWithin {
					t.Fatal("producers do not go on")
				}
			}
			l.end()           // before the load itself fills the disk again
			l.readReplicas(f) // once all are in sync
			t.Logf("figures: %s", c)
			l.check()
		})
	}
}

// TestClusterNodeWithFailingDisk lets the disk of a leading node fail for every
// call from one moment on, forgetting what was not synced, or hang: leadership
// moves, and nothing is lost.
func TestClusterNodeWithFailingDisk(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	f := newFleet(t, 3)
	disks := map[int32]*ownDisk{}
	for id := int32(1); id <= 3; id++ {
		disks[id] = f.ownDisk(id)
	}
	f.start()
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, trimmedTopic, pulseTopic)
	l.pace = 5
	l.begin()
	c := newChaos(f, l.seed)
	c.pulse = l.newPulse()
	for range max(1, kills/3) {
		f.awaitInSync()
		id := c.leader()
		c.pulse.measure("disk hangs", disks[id].hang)
		disks[id].goOn()

		f.awaitInSync()
		id = c.leader()
		s := f.node(id)
		c.pulse.measure("disk fails", func() {
			s.freeze()
			defer s.thaw()
			if err := disktest.ShutDown(disks[id].dir); err != nil {
				t.Skipf("the file system cannot be made to fail: %v", err)
			}
		})
		c.kill(id)
		disks[id].mountAgain()
		s.launch()
	}
	f.awaitInSync()
	l.end()
	l.readReplicas(f)
	t.Logf("figures: %s", c)
	l.check()
	f.kill() // before the disks are unmounted
}

// ownDisk is the file system of one node.
type ownDisk struct {
	t          *testing.T
	dir, image string
}

// ownDisk puts a node's data on a file system of its own, or skips the test.
func (f *fleet) ownDisk(id int32) *ownDisk {
	f.t.Helper()
	d, err := f.tryOwnDisk(id)
	if err != nil {
		f.t.Skip(err)
	}
	return d
}

func (f *fleet) tryOwnDisk(id int32) (*ownDisk, error) {
	f.t.Helper()
	s := f.node(id)
	d := &ownDisk{t: f.t, dir: filepath.Join(s.root, "disk"), image: filepath.Join(s.root, "image")}
	if err := disktest.MakeImage(d.image, diskBytes); err != nil {
		return nil, fmt.Errorf("no file system can be made: %w", err)
	}
	if err := tryMountDisk(f.t, d.dir, func() error { return disktest.MountImage(d.image, d.dir) }); err != nil {
		return nil, err
	}
	f.t.Cleanup(f.kill)
	s.dataDir = filepath.Join(d.dir, "data")
	return d, nil
}

// diskKinds gives nodes that are not started yet disks of their own, and returns
// what may happen to those: nothing where none can be made.
func (f *fleet) diskKinds() []faultKind {
	f.t.Helper()
	disks := map[int32]*ownDisk{}
	for _, id := range f.members() {
		d, err := f.tryOwnDisk(id)
		if err != nil {
			f.t.Logf("disks do no harm: %v", err)
			return nil
		}
		disks[id] = d
	}
	full := func(c *chaos, id int32) { disks[id].beFull(func() { c.pause(4 * time.Second) }) }
	return []faultKind{
		{"leader's disk full", func(c *chaos) { full(c, c.leader()) }},
		{"node's disk full", func(c *chaos) { full(c, c.any()) }},
		{"leader's disk hangs", func(c *chaos) {
			d := disks[c.leader()]
			d.hang()
			c.pause(4 * time.Second)
			d.goOn()
		}},
		{"leader's disk fails", func(c *chaos) { c.failDisk(disks, c.leader()) }},
		{"node's disk fails", func(c *chaos) { c.failDisk(disks, c.any()) }},
	}
}

// failDisk lets a node's disk fail for every call, and forget what was not
// synced. Some time later the node is killed, and has its disk again.
func (c *chaos) failDisk(disks map[int32]*ownDisk, id int32) {
	s := c.fleet.node(id)
	s.freeze()
	if err := disktest.ShutDown(disks[id].dir); err != nil {
		c.fleet.t.Fatalf("the file system cannot be made to fail: %v", err)
	}
	s.thaw()
	c.pause(3 * time.Second)
	c.kill(id)
	disks[id].mountAgain()
	s.launch()
}

// beFull leaves no space on the disk for a while.
func (d *ownDisk) beFull(while func()) {
	d.t.Helper()
	ballast := filepath.Join(d.dir, "ballast")
	file, err := os.Create(ballast)
	if err != nil {
		d.t.Fatal(err)
	}
	defer file.Close()
	const block = 4 << 10
	for size, at := int64(1<<30), int64(0); size >= block; {
		if err := unix.Fallocate(int(file.Fd()), 0, at, size); errors.Is(err, unix.ENOSPC) {
			size /= 2
		} else if err != nil {
			d.t.Fatal(err)
		} else {
			at += size
		}
	}
	while()
	if err := os.Remove(ballast); err != nil {
		d.t.Fatal(err)
	}
}

// mountAgain mounts the disk of a node that does not run, as it is.
func (d *ownDisk) mountAgain() {
	d.t.Helper()
	disktest.Unmount(d.t, d.dir)
	if err := disktest.MountImage(d.image, d.dir); err != nil {
		d.t.Fatalf("mount again: %v", err)
	}
}

// hang lets everything that is written wait from now on, until goOn.
func (d *ownDisk) hang() {
	d.t.Helper()
	if err := disktest.Freeze(d.dir); err != nil {
		d.t.Skipf("the file system cannot be made to hang: %v", err)
	}
	d.t.Cleanup(func() { _ = disktest.Thaw(d.dir) })
}

func (d *ownDisk) goOn() {
	d.t.Helper()
	if err := disktest.Thaw(d.dir); err != nil {
		d.t.Fatal(err)
	}
}
