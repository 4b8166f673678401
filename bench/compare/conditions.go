//go:build linux

package main

import (
	"fmt"
	"os/exec"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// conditions make this machine resemble those of users. The zero value leaves it as it is.
type conditions struct {
	syncDelay time.Duration // added to each sync of a broker
	roundTrip time.Duration // added between nodes, which only Fanfold supports
}

// A cloud disk syncs in 1 to 2 ms, and the zones of a region are 1 to 2 ms apart.
var (
	slowDisk   = conditions{syncDelay: 2 * time.Millisecond}
	threeZones = conditions{roundTrip: 2 * time.Millisecond}
)

// checkStrace fails before anything is measured if a workload needs strace, and it is not installed.
func checkStrace(chosen []workload) error {
	for _, w := range chosen {
		if w.conditions.syncDelay == 0 {
			continue
		}
		if _, err := exec.LookPath("strace"); err != nil {
			return fmt.Errorf("the %s workload needs strace 5.6 or later: %w", w.name, err)
		}
	}
	return nil
}

// withSlowSyncs returns a command that runs cmd under strace, which delays the return from each sync. That needs no
// privileges, and works for any broker. The broker stays the direct child, so its process id can be measured and killed.
func withSlowSyncs(cmd *exec.Cmd, delay time.Duration) *exec.Cmd {
	const syncs = "fsync,fdatasync"
	args := []string{
		"--daemonize", "--follow-forks", "--seccomp-bpf", "--output=/dev/null", "--trace=" + syncs,
		fmt.Sprintf("--inject=%s:delay_exit=%d", syncs, delay.Microseconds()), cmd.Path,
	}
	traced := exec.Command("strace", append(args, cmd.Args[1:]...)...)
	traced.Env = cmd.Env
	traced.Dir = cmd.Dir
	return traced
}

// apply sets the conditions up for a server that has not started yet.
func (c conditions) apply(s *server) error {
	for _, n := range s.nodes {
		n.syncDelay = c.syncDelay
	}
	if c.roundTrip == 0 {
		return nil
	}
	const anyNode = 0 // all links have the same delay, so the sender does not matter
	s.links = proctest.NewLinks(func([]byte) (int32, bool) { return anyNode, true })
	oneWay := proctest.Rule{Delay: c.roundTrip / 2}
	for _, n := range s.nodes {
		id := int32(n.number)
		s.links.Set(anyNode, id, oneWay)
		s.links.Set(id, anyNode, oneWay)
		var err error
		if n.proxy, err = s.links.Listen(id, n.innerAddress()); err != nil {
			return fmt.Errorf("start a proxy for node %d: %w", id, err)
		}
	}
	return nil
}
