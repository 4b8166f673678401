//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/disktest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/vfs"
)

// TestStartOnAFullDisk has another program fill the disk to its last byte, and kills the
// broker then, again and again: it starts, all that was written is read, also by a group
// from where it was, and it says that the disk is full. Once there is space it takes
// records again by itself.
func TestStartOnAFullDisk(t *testing.T) {
	t.Parallel()
	health, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, "--http-listen", health, "--set", "group.initial.rebalance.delay.ms=0")
	disk := disktest.Tmpfs(t, 96<<20)
	t.Cleanup(func() { s.Kill() }) // before it is unmounted
	s.dataDir = filepath.Join(disk, "data")
	s.start()
	s.createTopic("plain", 1)
	s.createTopic("large", 1)
	const records, each = 200, 20
	s.writeRecords("plain", records)
	read := 0
	s.readInGroup("plain", &read, each)

	s.awaitReserve()
	ballast, err := disktest.Fill(disk)
	if err != nil {
		t.Fatal(err)
	}
	p := newLoad(t, s.target(), 1).newProbe(s)
	for range 5 {
		s.Kill()
		s.start()
		if n := s.countAll("plain"); n != records {
			t.Fatalf("%d records are read, %d were written", n, records)
		}
		s.readInGroup("plain", &read, each)
		if text, err := askHealth(t.Context(), "http://"+health+"/readyz"); err != nil || !strings.Contains(text, disk) || !strings.Contains(text, "is full") {
			t.Errorf("its health is %q, %v", text, err)
		}
		p.awaitStorageErrors("plain")
		if len(s.logged("the disk is full")) == 0 {
			t.Error("the log does not say that the disk is full")
		}
	}
	s.administerWithoutSpace()
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	p.awaitWritable("plain", "large")
}

// TestTopicsAreDeletedOnAFullDisk: so somebody gets space who has nothing else to remove.
func TestTopicsAreDeletedOnAFullDisk(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	disk := disktest.Tmpfs(t, 96<<20)
	t.Cleanup(func() { s.Kill() }) // before it is unmounted
	s.dataDir = filepath.Join(disk, "data")
	s.start()
	s.createTopic("plain", 1)
	s.createTopic("large", 1)
	c := s.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	for range 150 {
		if err := c.ProduceSync(t.Context(), &kgo.Record{Topic: "large", Value: make([]byte, 200<<10)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	s.awaitReserve()
	if _, err := disktest.Fill(disk); err != nil {
		t.Fatal(err)
	}
	s.Kill()
	s.start()
	p := newLoad(t, s.target(), 1).newProbe(s)
	p.awaitStorageErrors("plain")
	if _, err := s.admin().DeleteTopic(t.Context(), "large"); err != nil {
		t.Fatal(err)
	}
	p.awaitWritable("plain")
}

// TestNodeStartsOnAFullDisk is that of one node of three: the others go on, it is one of
// them again, and has everything once there is space.
func TestNodeStartsOnAFullDisk(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3)
	s := f.node(1)
	disk := disktest.Tmpfs(t, 96<<20)
	t.Cleanup(f.kill) // before it is unmounted
	s.dataDir = filepath.Join(disk, "data")
	f.start()
	f.createTopic(plainTopic, 1)
	p := newLoad(t, f.target(), 1, plainTopic).newProbe(s)
	f.awaitInSync()
	p.awaitWritable(plainTopic)
	s.awaitReserve()
	ballast, err := disktest.Fill(disk)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		s.Kill()
		s.start()
		p.awaitWritable(plainTopic)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	f.awaitInSync()
}

// awaitReserve waits until the broker has set space aside.
func (s *server) awaitReserve() {
	s.t.Helper()
	for began := time.Now(); ; pause(s.t.Context(), 10*time.Millisecond) {
		if info, err := os.Stat(filepath.Join(s.dataDir, vfs.ReserveName)); err == nil && info.Size() > 0 {
			return
		}
		if time.Since(began) > readyWithin {
			s.t.Fatal("no space is set aside")
		}
	}
}

// writeRecords writes so many records, whose values are their numbers.
func (s *server) writeRecords(topic string, records int) {
	s.t.Helper()
	c := s.client()
	for n := range records {
		c.Produce(s.t.Context(), &kgo.Record{Topic: topic, Value: fmt.Append(nil, n)}, func(_ *kgo.Record, err error) {
			if err != nil {
				s.t.Error(err)
			}
		})
	}
	if err := c.Flush(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// readInGroup reads the next records of writeRecords as the only member of a group,
// commits them, and leaves.
func (s *server) readInGroup(topic string, read *int, records int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), readyWithin)
	defer cancel()
	c, err := s.newClient(kgo.ConsumeTopics(topic), kgo.ConsumerGroup("readers"), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	var got []*kgo.Record
	for len(got) < records {
		fetches := c.PollRecords(ctx, records-len(got))
		if err := errors.Join(fetches.Err(), ctx.Err()); err != nil {
			s.t.Fatalf("read as a member of a group: %v", err)
		}
		got = append(got, fetches.Records()...)
	}
	for i, r := range got {
		if string(r.Value) != fmt.Sprint(*read+i) {
			s.t.Fatalf("the group reads record %s where it had read %d", r.Value, *read+i)
		}
	}
	if err := c.CommitRecords(ctx, got...); err != nil {
		s.t.Fatalf("commit: %v", err)
	}
	*read += records
}
