package demotion

import (
	"slices"
	"time"
)

// slowerBy is how many times slower than a majority of the nodes a slow node is.
const slowerBy = 5

// BacklogFrom is how long a request must wait behind entries until its node reports a backlog.
const BacklogFrom = 200 * time.Millisecond

// MuchTraffic is the rate, in bytes a second, from which a link counts as busy instead of slow. A test transfer gets only
// its share of a link that hundreds of clients use, and those clients would follow the leaderships to any other node.
const MuchTraffic = 5 << 20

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
	{SlowLink, time.Second, transfer},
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
	out, in := bestLinks(reports, node, func(l Link) time.Duration { return l.RoundTrip })
	return min(out, in)
}

// transfer returns the time of a test transfer in the slower of the directions in which the node is not busy.
func transfer(reports map[int32]*Report, node int32) time.Duration {
	out, in := bestLinks(reports, node, func(l Link) time.Duration { return l.Transfer })
	if reports[node].SendsMuch {
		out = 0
	}
	if reports[node].ReceivesMuch {
		in = 0
	}
	return max(out, in)
}

// bestLinks returns the shortest time from a node to a peer, and from a peer to the node. So a slow node does not make
// its peers look slow.
func bestLinks(reports map[int32]*Report, node int32, of func(Link) time.Duration) (out, in time.Duration) {
	var outs, ins []time.Duration
	for peer, report := range reports {
		if link, measured := reports[node].Links[peer]; measured {
			outs = append(outs, of(link))
		}
		if link, measured := report.Links[node]; measured {
			ins = append(ins, of(link))
		}
	}
	return shortest(outs), shortest(ins)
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
