//go:build processes

package main

import (
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// TestKilledBrokerLosesNothing kills a broker process with SIGKILL again and
// again while many clients write, read, list, trim, create and delete, and
// checks the history that they saw.
func TestKilledBrokerLosesNothing(t *testing.T) {
	t.Parallel()
	kills, seed := longtest.Count(t, 3, 3, 50), longtest.Seed(t)

	s := newServer(t, "--set", "log.retention.check.interval.ms=100")
	l := newLoad(t, s.target(), seed, plainTopic, rollsTopic, relaxedTopic, trimmedTopic)
	s.start()
	l.begin()
	random := rand.New(rand.NewPCG(seed, 0))
	moments := map[string]int{}
	for range kills {
		moment := killMoments[random.IntN(len(killMoments))]
		moments[moment.name]++
		moment.await(s, random)
		s.Kill()
		s.launch()
	}
	s.awaitReady()
	l.end()
	t.Logf("figures: %d kills: %v", kills, moments)
	l.check()
	for _, line := range s.complaints() {
		t.Errorf("the broker says: %s", line)
	}
}

// killMoments are when a process that was just launched is killed. Some come
// up several times, since more can happen there.
var killMoments = []struct {
	name  string
	await func(s *server, random *rand.Rand)
}{
	{"as it starts", func(s *server, random *rand.Rand) {
		waitFor(s, time.Duration(random.IntN(60_000))*time.Microsecond)
	}},
	{"as it recovers", func(s *server, random *rand.Rand) {
		waitFor(s, time.Duration(20+random.IntN(200))*time.Millisecond)
	}},
	{"once it serves", func(s *server, random *rand.Rand) {
		s.awaitReady()
		waitFor(s, time.Duration(random.IntN(50))*time.Millisecond)
	}},
	{"at a roll", func(s *server, random *rand.Rand) {
		s.awaitReady()
		s.awaitNewSegment()
		waitFor(s, time.Duration(random.IntN(5_000))*time.Microsecond)
	}},
	{"under load", underLoad}, {"under load", underLoad}, {"under load", underLoad},
}

func underLoad(s *server, random *rand.Rand) {
	s.awaitReady()
	waitFor(s, time.Duration(200+random.IntN(1300))*time.Millisecond)
}

// waitFor waits while the process runs; one that ends by itself is a failure.
func waitFor(s *server, d time.Duration) {
	s.t.Helper()
	select {
	case <-time.After(d):
	case <-s.Done():
		s.t.Fatalf("the broker ended by itself: %s", s.Stderr())
	}
}

// awaitNewSegment waits until some partition has a segment more, but not for
// long.
func (s *server) awaitNewSegment() {
	count := func() int {
		files, _ := filepath.Glob(filepath.Join(s.dataDir, "topics", "*", "*", "*.log"))
		return len(files)
	}
	before := count()
	for deadline := time.Now().Add(2 * time.Second); time.Now().Before(deadline) && count() <= before; {
		waitFor(s, time.Millisecond)
	}
}
