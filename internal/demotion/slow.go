package demotion

import (
	"slices"
	"time"
)

// slowerBy is how many times slower than a majority of the nodes a slow node is.
const slowerBy = 5

// BacklogFrom is how long a request must wait behind entries until its node reports a backlog.
const BacklogFrom = 200 * time.Millisecond

// measures are the ways in which a node can be slow. The first one that applies is the cause, because a slow link also
// delays small requests.
//
// None of them is the time that entries wait. That time is also long at the one node that leads an overloaded partition, and at
// a follower that is only a little slower than the others, because commits do not wait for it.
var measures = []struct {
	cause Cause
	floor time.Duration // below it, no node is slow
	of    func(reports map[int32]*Report, node int32) time.Duration
}{
	{SlowDisk, 200 * time.Millisecond, func(reports map[int32]*Report, node int32) time.Duration { return reports[node].Sync }},
	{SlowProcess, 200 * time.Millisecond, func(reports map[int32]*Report, node int32) time.Duration { return reports[node].Stall }},
	{SlowLink, time.Second, bestLink(func(l Link) time.Duration { return l.Transfer })},
	{SlowResponses, 200 * time.Millisecond, roundTrip},
}

// roundTrip is 0 while any node has a backlog, because the cluster's own traffic may fill the network's buffers. The test
// transfers then show whether another node would do better.
func roundTrip(reports map[int32]*Report, node int32) time.Duration {
	for _, report := range reports {
		if report.Backlog {
			return 0
		}
	}
	return bestLink(func(l Link) time.Duration { return l.RoundTrip })(reports, node)
}

// bestLink returns a measure that is long only if all links of a node are slow, in both directions. So a slow node does not
// make its peers look slow, and neither is a node slow whose consumers fill its way out.
func bestLink(of func(Link) time.Duration) func(map[int32]*Report, int32) time.Duration {
	return func(reports map[int32]*Report, node int32) time.Duration {
		var all []time.Duration
		for peer, report := range reports {
			if link, measured := reports[node].Links[peer]; measured {
				all = append(all, of(link))
			}
			if link, measured := report.Links[node]; measured {
				all = append(all, of(link))
			}
		}
		return shortest(all)
	}
}

func shortest(durations []time.Duration) time.Duration {
	if len(durations) == 0 {
		return 0
	}
	return slices.Min(durations)
}

// findSlow returns the nodes that are much slower than a majority of a cluster with so many nodes.
func findSlow(reports map[int32]*Report, nodes int) map[int32]Demotion {
	majority := nodes/2 + 1
	if len(reports) <= majority {
		return nil
	}
	slow := map[int32]Demotion{}
	for _, m := range measures {
		values := map[int32]time.Duration{}
		var sorted []time.Duration
		for node := range reports {
			values[node] = m.of(reports, node)
			sorted = append(sorted, values[node])
		}
		slices.Sort(sorted)
		usual := sorted[majority-1]
		for node, own := range values {
			if _, hasCause := slow[node]; !hasCause && own >= m.floor && own >= slowerBy*usual {
				slow[node] = Demotion{Cause: m.cause, Millis: own.Milliseconds(), OthersMillis: usual.Milliseconds()}
			}
		}
	}
	return slow
}
