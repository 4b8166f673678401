//go:build processes && unix

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
)

const keptBackups = 2

// soakBackups is the part of a soak that takes backups, also while nodes fail.
type soakBackups struct {
	*soak
	archive   *soakArchive
	schedules *soakSchedules
	dir       string

	made, attempts int
	// What was confirmed before the newest backup began.
	records, jobs int64
}

func (s *soak) newBackups(archive *soakArchive, schedules *soakSchedules) *soakBackups {
	return &soakBackups{soak: s, archive: archive, schedules: schedules, dir: filepath.Join(s.fleet.root, "backups")}
}

func (s *soak) beginBackups(every time.Duration, archive *soakArchive, schedules *soakSchedules) *soakBackups {
	b := s.newBackups(archive, schedules)
	s.running.Go(func() {
		for pause(s.ctx, every) {
			b.take()
		}
	})
	return b
}

// noteConfirmed is called before a backup begins. The backup must have all that is confirmed by then.
func (b *soakBackups) noteConfirmed() {
	b.records = b.archive.confirmed.Load()
	b.jobs = b.schedules.jobs.Load()
}

// take does what a nightly job would do. It verifies last, to see that pruning has harmed nothing.
func (b *soakBackups) take() {
	verb := func(args ...string) error {
		return b.commandWithin(3*soakStall, "backup", append([]string{"backup"}, args...)...)
	}
	if !b.eventually("create a backup", func() error {
		b.attempts++
		b.noteConfirmed()
		return verb("create", b.dir, "--max-pause=2s") // nodes and clients share few cores
	}) {
		return
	}
	b.made++
	if err := errors.Join(verb("prune", b.dir, "--keep", strconv.Itoa(keptBackups)), verb("verify", b.dir)); err != nil {
		b.complain("prune and verify the backups: %v", err)
	}
}

// end checks which backups are left, and restores the newest. The load has ended.
func (b *soakBackups) end() {
	var listed []json.RawMessage
	err := json.Unmarshal([]byte(succeed(b.t, "", "backup", "list", b.dir, "-o", "json")), &listed)
	if err != nil || len(listed) != min(b.made, keptBackups) {
		b.t.Errorf("of %d backups, %d are left; %v", b.made, len(listed), err)
	}
	restored := b.restore()
	defer restored.Kill()
	b.eventually("the restored transactions", func() error { return b.hasWholeTransactions(restored) })
	b.checkComplaints(restored)
	b.t.Logf("figures: %d backups in %d attempts", b.made, b.attempts)
}

// restore starts one node from the newest backup, and checks its tiered records and the jobs of its schedules.
func (b *soakBackups) restore() *server {
	store := "file://" + filepath.Join(b.fleet.root, "remote-restored") // a new one, so all must come from the backup
	restored := newServer(b.t, "--set=remote.storage.url="+store)
	succeed(b.t, "", "backup", "restore", b.dir, "--data-dir", restored.dataDir, "--remote-storage-url", store)
	restored.start()

	records, err1 := b.archive.read(&restored.access)
	jobs, err2 := b.schedules.read(&restored.access, time.Time{})
	if err := errors.Join(err1, err2); err != nil || records < b.records || jobs < b.jobs {
		b.t.Errorf("the restored node has %d of %d tiered records, and %d of %d jobs; %v", records, b.records, jobs, b.jobs, err)
	}
	b.eventually("the restored queue", func() error { return b.hasReadyJobs(restored, jobs) })
	b.t.Logf("figures: a backup was restored, with %d tiered records and %d jobs", records, jobs)
	return restored
}

func (b *soakBackups) checkComplaints(restored *server) {
	for _, line := range restored.complaints() {
		b.t.Errorf("the restored node: %s", line)
	}
}

func (b *soakBackups) hasReadyJobs(restored *server, want int64) error {
	c, err := client.New(client.Config{Brokers: restored.addresses})
	if err != nil {
		return err
	}
	depth, err := c.Depth(b.life, ticksQueue, "")
	if err == nil && depth.Ready != want {
		err = fmt.Errorf("%d of %d jobs are ready", depth.Ready, want)
	}
	return errors.Join(err, c.Close())
}

// hasWholeTransactions checks that the copies end exactly where the copiers' group stands, because each
// transaction writes both.
func (b *soakBackups) hasWholeTransactions(restored *server) error {
	ctx, cancel := context.WithTimeout(b.life, callWithin)
	defer cancel()
	var last [copyPartitions]string
	_, _, err1 := restored.readAll(ctx, copyTo, func(r *kgo.Record) {
		if !r.Attrs.IsControl() {
			last[r.Partition] = string(r.Value)
		}
	}, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	offsets, err2 := restored.admin().FetchOffsets(ctx, copyGroup)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	for p, value := range last {
		if at := offsets[copyFrom][int32(p)].At; value != fmt.Sprint(at-1) {
			return fmt.Errorf("partition %d: the last copy is %q, and the group is at %d", p, value, at)
		}
	}
	return nil
}
