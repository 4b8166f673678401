//go:build processes && unix

package main

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// A cluster that cannot copy states still gives or gets the start offsets of its queues.
func TestMirrorOfAQueueBelowTheFeatureLevel(t *testing.T) {
	longtest.FromCI(t, "it builds an old release")
	for _, older := range []string{"source", "target", "held source", "held target"} {
		t.Run(older, func(t *testing.T) {
			t.Parallel()
			source := newServerOf(t, proctest.MirrorsRelease)
			source.start()
			if strings.HasPrefix(older, "held") {
				source.stop()
				source.via = nil
				source.args = append(source.args, "--set", "upgrade.hold=true")
				source.start()
			}
			target := newServer(t)
			target.start()
			if strings.HasSuffix(older, "target") {
				source, target = target, source
			}
			checkMirroredQueue(t, source, target, 1)
		})
	}
}

// The last release gives and gets the states of jobs, so no finished job runs again.
func TestMirrorOfAQueueWithTheLastRelease(t *testing.T) {
	longtest.FromCI(t, "it builds the last release")
	checkMirrorWithStates(t, proctest.LastRelease)
}

// Release 0.6 is the oldest that copies the states of jobs.
func TestMirrorOfAQueueSkipsARelease(t *testing.T) {
	longtest.FromCI(t, "it builds an old release")
	checkMirrorWithStates(t, proctest.HistoriesRelease)
}

// checkMirrorWithStates mirrors a queue from a release to today's program, and the other way round.
func checkMirrorWithStates(t *testing.T, release string) {
	for _, older := range []string{"source", "target"} {
		t.Run(older, func(t *testing.T) {
			t.Parallel()
			source, target := newServerOf(t, release), newServer(t)
			source.start()
			target.start()
			if older == "target" {
				source, target = target, source
			}
			checkMirroredQueue(t, source, target, 0)
		})
	}
}

func TestMirrorReportsAQueueThatAnOldTargetWouldRefuse(t *testing.T) {
	longtest.FromCI(t, "it builds an old release")
	source, target := newServer(t), newServerOf(t, proctest.HistoriesRelease)
	source.start()
	target.start()
	succeed(t, "", "queue", "create", "index", "--replace-waiting", "10m", "--brokers", source.address)
	mirrorUntilTestEnds(t, source, target)
	await(t, "the status has the problem", func() bool {
		return strings.Contains(fanfold(t, "", "mirror", "status", "--brokers", target.address).stdout, "replaces waiting jobs")
	})
}

// The source is down during the promotion, so the pause must come from the stored export.
func TestFailoverKeepsAPausedScheduleWithTheLastRelease(t *testing.T) {
	longtest.FromCI(t, "it builds the last release")
	checkPausedScheduleFailsOver(t, proctest.LastRelease)
}

// Release 0.7 recognises a pause by the text of a comment, and refuses comments that have a kind.
func TestFailoverKeepsAPausedScheduleWithoutCommentKinds(t *testing.T) {
	longtest.FromCI(t, "it builds an old release")
	checkPausedScheduleFailsOver(t, proctest.ResultsRelease)
}

// checkPausedScheduleFailsOver gives a release each role of a failover in turn.
func checkPausedScheduleFailsOver(t *testing.T, release string) {
	for _, older := range []string{"source", "target", "promoting command"} {
		t.Run(older, func(t *testing.T) {
			t.Parallel()
			roles := map[string]*server{"source": newServer(t), "target": newServer(t), "promoting command": newServer(t)}
			roles[older] = newServerOf(t, release)
			source := roles["source"]
			target := roles["target"]
			source.start()
			target.start()
			succeed(t, "", "queue", "create", "mail", "--partitions", "1", "--brokers", source.address)
			succeed(t, "", "schedule", "create", "charge", "--topic", "mail", "--every", "1h", "--value", "v", "--brokers", source.address)
			succeed(t, "", "schedule", "pause", "charge", "--brokers", source.address)
			mirrorUntilTestEnds(t, source, target)
			await(t, "the topics are in sync, and the export is stored", func() bool {
				return strings.Count(fanfold(t, "", "mirror", "status", "--brokers", target.address).stdout, "in sync") == 2 &&
					strings.Contains(fanfold(t, "", "export", "--source-of", "mail", "--brokers", target.address).stdout, "charge")
			})
			source.stop()
			roles["promoting command"].succeedInOwnVersion("", "mirror", "promote", "*", "--force", "--brokers", target.address)
			want(t, succeed(t, "", "schedule", "describe", "charge", "-o", "json", "--brokers", target.address), `"state": "paused"`)
		})
	}
}

func mirrorUntilTestEnds(t *testing.T, source, target *server) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		runFor(t, t.Context(), []string{"mirror", "run", "--from", source.address, "--brokers", target.address}, strings.NewReader(""), io.Discard, io.Discard)
	})
}

// checkMirroredQueue mirrors and promotes a queue with an open job between two finished ones. repeated is how many
// finished jobs must run again at the target.
func checkMirroredQueue(t *testing.T, source, target *server, repeated int64) {
	succeed(t, "", "queue", "create", "mail", "--partitions", "1", "--brokers", source.address)
	succeed(t, "finished\nopen\nfinished too\n", "produce", "mail", "-q", "--brokers", source.address)
	for _, job := range []string{"mail:0:0", "mail:0:2"} {
		succeed(t, "", "job", "cancel", job, "--brokers", source.address)
	}

	mirrorUntilTestEnds(t, source, target)
	await(t, "both topics are in sync", func() bool {
		return strings.Count(fanfold(t, "", "mirror", "status", "--brokers", target.address).stdout, "in sync") == 2
	})
	promoted := decode[[]mirror.Promoted](t, succeed(t, "", "mirror", "promote", "*", "--quiet-for", "1s", "-o", "json", "--brokers", target.address))
	if q := promoted[1].Queues[0]; q.Jobs != 1+repeated || *q.Again != repeated {
		t.Errorf("the queue has %d jobs, of which %d run again", q.Jobs, *q.Again)
	}
	want(t, succeed(t, "", "queue", "describe", "mail", "-o", "json", "--brokers", target.address), fmt.Sprintf(`"ready": %d`, 1+repeated))
}
