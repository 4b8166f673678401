package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/text/units"
)

// The broker configs that limit how fast replicas catch up.
const (
	sendLimitConfig    = "leader.replication.throttled.rate"
	receiveLimitConfig = "follower.replication.throttled.rate"
)

// Speed says how fast replicas catch up. All of it is null until their leaders have measured it.
type Speed struct {
	Rate        *int64 `json:"bytes_per_second"`
	Gain        *int64 `json:"gain_bytes_per_second"` // the rate less what is written meanwhile
	SecondsLeft *int64 `json:"seconds_left"`          // also null without a gain
}

func speedOf(p risk.Progress) Speed {
	s := Speed{Rate: &p.Rate, Gain: &p.Gain}
	if left, ok := p.Left(); ok {
		s.SecondsLeft = &left
	}
	return s
}

// text continues a sentence about replicas that are behind.
func (s Speed) text() string {
	switch {
	case s.Rate == nil:
		return ""
	case s.SecondsLeft == nil:
		return fmt.Sprintf("; it copies %s/s, and is not catching up", units.FormatBytes(*s.Rate))
	}
	return fmt.Sprintf("; it copies %s/s, and needs about %s", units.FormatBytes(*s.Rate), units.FormatAge(*s.SecondsLeft*1000))
}

// CatchingUp is a running node with replicas that are behind.
type CatchingUp struct {
	Node     int32 `json:"node"`
	Replicas int   `json:"replicas"`
	Bytes    int64 `json:"bytes_behind"`
	Speed
}

// Text returns a sentence such as "node 3 is 1.2 GiB behind; it copies 150 MiB/s, and needs about 20s".
func (c CatchingUp) Text() string {
	return fmt.Sprintf("node %d is %s behind in %s%s", c.Node, units.FormatBytes(c.Bytes), units.Plural(int64(c.Replicas), "replica"), c.text())
}

// catchingUp adds up, for each node, what its replicas lack. They share its disk and its network, so
// the sum says more than the slowest one.
func catchingUp(v *Cluster, under []UnhealthyPartition) []CatchingUp {
	type sum struct {
		risk.Progress
		replicas int
		measured bool
	}
	sums := map[int32]sum{}
	for i := range under {
		for _, m := range under[i].Missing {
			if !v.up(m.Node) || m.Bytes == nil {
				continue
			}
			s := sums[m.Node]
			s.replicas++
			s.Bytes += *m.Bytes
			s.Rate += count(m.Rate)
			s.Gain += count(m.Gain)
			s.measured = s.measured || m.Rate != nil
			sums[m.Node] = s
		}
	}
	list := []CatchingUp{}
	for node, s := range sums {
		c := CatchingUp{Node: node, Replicas: s.replicas, Bytes: s.Bytes}
		if s.measured {
			c.Speed = speedOf(s.Progress)
		}
		list = append(list, c)
	}
	slices.SortFunc(list, func(x, y CatchingUp) int { return cmp.Compare(x.Node, y.Node) })
	return list
}

// slowSeconds is the time to catch up from which the status names the limits, even if copying does not reach them.
const slowSeconds = 60

// catchUpAdvice says what to expect of partitions that are behind on the same nodes.
func (s *Status) catchUpAdvice(v *Cluster, u *UnhealthyPartition) string {
	details := "fanfold topic describe " + u.Topic
	var left, rate int64
	for _, c := range s.CatchingUp { // they share the limits of their leaders
		rate += count(c.Rate)
	}
	for _, m := range u.Missing {
		at := slices.IndexFunc(s.CatchingUp, func(c CatchingUp) bool { return c.Node == m.Node })
		if at < 0 || s.CatchingUp[at].Rate == nil {
			return fmt.Sprintf("see whether they catch up: %s; if they do not, look at the log of node %d", details, m.Node)
		}
		c := s.CatchingUp[at]
		if c.SecondsLeft == nil {
			return fmt.Sprintf("node %d copies no faster than clients write", m.Node) +
				cmp.Or(v.limitAdvice(0, rate), ": look at its log, its disk and its network, or slow the writers down")
		}
		left = max(left, *c.SecondsLeft)
	}
	advice := "the replicas will catch up in about " + units.FormatAge(left*1000)
	return advice + cmp.Or(v.limitAdvice(left, rate), "; see their progress: "+details)
}

// copyLimit is a node's value of a config that limits copying.
type copyLimit struct {
	rate int64 // bytes a second; below 1: none
	own  bool  // it was set for this node, so it hides the cluster's value
}

// defaultCopyRate is the default of both limits.
const defaultCopyRate = 64 << 20

// limitAdvice continues an advice with how to lift the limits, if copying takes long, or if its rate in bytes a
// second comes close to a limit. Kafka's tools set both limits on each node, and may leave them there.
func (v *Cluster) limitAdvice(secondsLeft, rate int64) string {
	var lowest copyLimit
	var name string
	var owners []int32
	for _, n := range v.nodes {
		for _, config := range []string{sendLimitConfig, receiveLimitConfig} {
			limit := n.limits[config]
			if limit.own && !slices.Contains(owners, n.ID) {
				owners = append(owners, n.ID)
			}
			if limit.rate > 0 && (lowest.rate == 0 || limit.rate < lowest.rate) {
				lowest = limit
				name = config
			}
		}
	}
	limited := rate >= lowest.rate/2 // a measured rate varies with the size of the batches
	if lowest.rate == 0 || !limited && secondsLeft <= slowSeconds {
		return ""
	}
	mib := max(4*lowest.rate, defaultCopyRate) >> 20
	change := fmt.Sprintf("-c %s=%dMiB -c %s=%[2]dMiB", sendLimitConfig, mib, receiveLimitConfig)
	if lowest.own {
		change = fmt.Sprintf("%s --delete-config %s --delete-config %s", strings.ReplaceAll(JoinIDs(owners), ",", " "), sendLimitConfig, receiveLimitConfig)
	}
	return fmt.Sprintf("; %s is %s/s, and you can lift that limit: fanfold config alter %s", name, units.FormatBytes(lowest.rate), change)
}

// measure adds the speed of the new replicas, as their leaders have measured it.
func (s *MoveStatus) measure(v *Cluster) {
	var sum risk.Progress
	for p, move := range v.moves {
		for _, id := range move.adding {
			if q := v.quorums[p]; q != nil {
				m, _, _ := q.member(id)
				sum.Rate += m.measured.Rate
				sum.Gain += m.measured.Gain
			}
		}
	}
	sum.Bytes = s.Total - s.Moved
	if sum.Rate > 0 {
		speed := speedOf(sum)
		s.BytesPerSecond = speed.Rate
		s.SecondsLeft = speed.SecondsLeft
	}
}
