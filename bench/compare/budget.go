//go:build linux

package main

import (
	"slices"
	"time"
)

// Estimates of what a turn takes beyond its measured round: its share of starting the server,
// creating and filling a topic, and reading the records back.
const (
	turnOverhead        = 3 * time.Second
	clusterTurnOverhead = 10 * time.Second
)

// leastWarmShare is the share of its warm-up that a Java broker gets even if the run is late.
const leastWarmShare = 0.2

// warmShare returns the share of its time limit that the warm-up of remaining[0] can use if the run
// is to end in the time left. It is computed again before each workload, so time that one warm-up does
// not need goes to the later ones.
func (c *comparison) warmShare(remaining []workload, left time.Duration) float64 {
	if c.within == 0 || c.needsFullWarmUp(&remaining[0], nil) {
		return 1
	}
	var wanted time.Duration // by the warm-ups that can be shortened
	for i := range remaining {
		w := &remaining[i]
		overhead := turnOverhead
		if w.nodes > 1 {
			overhead = clusterTurnOverhead
		}
		s := c.settingsFor(w)
		left -= time.Duration(len(w.systems)*s.runs) * (s.duration + overhead)
		warm := time.Duration(c.warmFactor * float64(w.warm))
		if c.needsFullWarmUp(w, remaining[:i]) {
			left -= warm
		} else {
			wanted += warm
		}
	}
	if wanted == 0 {
		return 1
	}
	return min(max(float64(left)/float64(wanted), leastWarmShare), 1)
}

// needsFullWarmUp reports whether w is in the README's table, or will be the first load on a Java process.
// If a first warm-up were shortened, the rounds would measure Java's compilers instead of the broker.
func (c *comparison) needsFullWarmUp(w *workload, earlier []workload) bool {
	if isInReadme(w.name) {
		return true
	}
	for _, system := range w.systems {
		name := w.serverName(system)
		startedEarlier := slices.ContainsFunc(earlier, func(other workload) bool { return other.uses(name) })
		if inJava(system) && c.servers[name] == nil && !startedEarlier {
			return true
		}
	}
	return false
}
