//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	hooksQueue  = "hooks"
	hooksSecret = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
)

// level10Load uses what began with the feature levels 9 and 10 during an upgrade: schedules, a queue that
// pushes, a tiered topic, and backups.
type level10Load struct {
	*soak
	schedules *soakSchedules
	archive   *soakArchive
	backups   *soakBackups

	hooks     *pushEndpoint
	published atomic.Int64 // jobs to push; their values count from 0
}

// prepareLevel10 gives the nodes, which are not started yet, a store and an endpoint.
func (s *soak) prepareLevel10() *level10Load {
	l := &level10Load{soak: s, hooks: newPushEndpoint(s.fleet.t)}
	for _, node := range s.fleet.nodes {
		node.args = append(node.args, l.hooks.allowed())
		node.args = append(node.args, s.remoteStorage()...)
	}
	return l
}

// begin needs a cluster of the release. released runs the command line of the release.
func (l *level10Load) begin(released func(args string) string) {
	l.schedules = l.beginSchedules()
	l.archive = l.beginArchive()
	// So each version seals, uploads and drops a segment within a few seconds, however slowly the topic grows.
	l.setTopicConfig(archiveTopic, "segment.ms", "1000")
	l.setTopicConfig(archiveTopic, "local.retention.ms", "500")
	l.backups = l.newBackups(l.archive, l.schedules)

	// A node of release 0.5 that stops during a take leaves the job locked for the push timeout, which is 5 minutes by default.
	released("queue create " + hooksQueue + " --max-deliveries 100 --push-timeout 10s --push " + l.hooks.URL + " --push-secret-file " + password(l.t, hooksSecret))
	l.client(l.publish)
}

func (l *level10Load) publish(uint32, *rand.Rand) {
	c := l.fleet.client(producer{idempotent: true}.options()...)
	context.AfterFunc(l.life, c.Close) // only that ends a request that is under way
	for pause(l.ctx, 100*time.Millisecond) {
		job := &kgo.Record{Topic: hooksQueue, Value: strconv.AppendInt(nil, l.published.Load(), 10)}
		if err := c.ProduceSync(l.life, job).FirstErr(); err != nil {
			l.complain("publish to %s: %v", hooksQueue, err)
			return
		}
		l.published.Add(1)
	}
}

// awaitProgress waits for one more tick, push and tiered record, so that no phase of the test passes without them.
func (l *level10Load) awaitProgress(when string) {
	ticks := l.schedules.jobs.Load()
	pushes := len(l.hooks.jobs())
	records := l.archive.confirmed.Load()
	l.require("progress "+when, func() error {
		switch {
		case l.schedules.jobs.Load() == ticks:
			return errors.New("no schedule fires")
		case len(l.hooks.jobs()) == pushes:
			return errors.New("no job is pushed")
		case l.archive.confirmed.Load() == records:
			return errors.New("the tiered topic takes no record")
		}
		return nil
	})
}

// backUp has the release take a backup, as soon as its nodes have some records only in the store.
func (l *level10Load) backUp(released func(args string) string) {
	l.require("upload with the release", func() error {
		local, err := l.archive.localStart()
		if err == nil && local <= 0 {
			err = errors.New("all records are on the disks")
		}
		return err
	})
	l.backups.noteConfirmed()
	released("backup create " + l.backups.dir + " --max-pause=2s") // nodes and clients share few cores
}

// end checks all that was done, with today's program. The load has ended.
func (l *level10Load) end() {
	l.schedules.end()
	l.archive.end()
	l.eventually("push all jobs", func() error {
		pushed := map[string]bool{}
		for _, job := range l.hooks.jobs() {
			pushed[job.value] = true
		}
		for i := range l.published.Load() {
			if !pushed[strconv.FormatInt(i, 10)] {
				return fmt.Errorf("job %d of %d is missing", i, l.published.Load())
			}
		}
		return nil
	})
	l.hooks.checkSignatures(hooksSecret)
	restored := l.backups.restore()
	restored.Kill()
	l.backups.checkComplaints(restored)
	l.backups.take() // it builds on the release's backup, and verifies both
}
