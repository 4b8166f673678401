package lease

import (
	"testing"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Nodes of earlier releases know these numbers, so they must not change.
func TestVerdictsOnTheWire(t *testing.T) {
	for _, c := range []struct {
		verdict    share.Verdict
		number     int8
		notStarted bool
	}{
		{share.Ack, 1, false}, {share.Release, 2, false}, {share.Reject, 3, false}, {share.Extend, 4, false},
		{share.Return, 5, false}, {share.Snooze, 7, false}, {share.ExtendStarted, 8, false}, {share.Interrupt, 10, false},
		{share.HandBack, 11, false}, {share.Abandon, 12, false}, {share.Postpone, 13, false}, {share.ExtendInShutdown, 16, false},
		{share.ExtendAlone, 17, false}, {share.WorkerLeft, 18, false}, {share.WorkerLost, 19, false}, {share.Excuse, 20, false},
		{share.ExtendNotAlone, 21, false}, {share.Skip, 7, true}, {share.SkipInPlace, 13, true},
	} {
		number, notStarted := encodeVerdict(c.verdict)
		if number != c.number || notStarted != c.notStarted || decodeVerdict(number, notStarted) != c.verdict {
			t.Errorf("the verdict %d is sent as %d, %t; want %d, %t", c.verdict, number, notStarted, c.number, c.notStarted)
		}
	}
}
