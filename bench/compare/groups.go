//go:build linux

package main

import (
	"time"

	"github.com/fanfold/fanfold/bench"
)

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

const (
	manyGroups      = 10_000
	manyMembers     = 5_000
	memberConns     = 200
	groupPartitions = 1000
	commitClients   = 1000
)

// groupsMany is what many groups, and one of many members, take while nothing
// happens.
func groupsMany(t *turn) (measured, error) {
	groups, members, settle := manyGroups, manyMembers, 15*time.Second
	if t.settings.quick {
		groups, members, settle = 100, 50, time.Second // only to see that it works
	}
	l := t.load(bench.Load{RecordBytes: 16, Clients: commitClients})
	l.Warmup = 0
	if _, err := bench.Commits(t.ctx, l, groups); err != nil {
		return measured{}, err
	}
	s, w := watch(t.server.pids()...)
	err := bench.HoldGroup(t.ctx, bench.MembersLoad{
		Brokers: t.server.seeds(), Group: t.topic + "-members", Topic: t.topic,
		Members: members, Connections: min(memberConns, members), Settle: settle,
		Duration: max(t.settings.duration, 5*time.Second), Watch: w,
	})
	if err != nil {
		return measured{}, err
	}
	m := measured{Values: sample{}}
	s.into(m.Values, 0)
	return m, s.err
}
