//go:build processes && linux

package alarms

import (
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/alerttest"
)

// settles is how long a restart may show after the last node has started.
const settles = 30 * time.Second

// A cluster serves every ordinary kind of client, before, during and after a rolling restart. No alert may fire.
// Outside the restart there may be no finding, and no warning in a log.
func TestSilence(t *testing.T) {
	simulate(t, setup{}, func(s *stage) {
		s.log.take() // the nodes have waited for each other
		done := map[string]*atomic.Int64{}
		for _, name := range slices.Sorted(maps.Keys(ordinaryClients)) {
			done[name] = new(atomic.Int64)
			ordinaryClients[name](s, name, done[name])
		}
		// The brokers report a group after at most ten minutes, and its alert then waits.
		s.wantSilence("before the restart", 11*time.Minute+longestWait, done)
		s.restartInTurn()
		s.Pass(settles)
		s.log.take()
		s.wantSilence("after the restart", 6*time.Minute+longestWait, done)
		for _, alert := range s.monitor.Fired() {
			s.T.Errorf("an alert has fired: %s", alert)
		}
	})
}

// wantSilence watches the findings and the logs for some time, in which all clients must make progress.
func (s *stage) wantSilence(when string, length time.Duration, done map[string]*atomic.Int64) {
	before := map[string]int64{}
	for name := range done {
		before[name] = done[name].Load()
	}
	reported := map[string]bool{}
	for end := time.Now().Add(length); time.Now().Before(end); {
		s.Pass(20 * time.Second)
		findings, err := alerttest.Findings(s.T.Context(), s.Client)
		s.Must(err)
		for _, line := range append(findings, s.log.take()...) {
			if !reported[line] {
				s.T.Errorf("%s, at %s: %s", when, time.Now().UTC().Format(time.TimeOnly), line)
			}
			reported[line] = true
		}
	}
	for name := range done {
		if done[name].Load() <= before[name] {
			s.T.Errorf("%s, the client %s has finished nothing", when, name)
		}
	}
}

// restartInTurn follows the manual: it stops a node only when `cluster can-stop` allows that.
func (s *stage) restartInTurn() {
	for id := range s.Nodes {
		n := s.Node(id + 1)
		s.Await("the node can stop", func() bool {
			check, err := admin.CheckStop(s.T.Context(), s.Client, n.ID)
			return err == nil && check.CanStop
		})
		n.Drain()
		s.Must(n.Stop())
		s.Pass(30 * time.Second)
		s.Must(n.Start())
	}
}
