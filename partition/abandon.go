package partition

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// A leader whose disk hangs answers the requests that are being written (raftextra.Abandoner). The other replicas may
// have these entries and commit them, so the error is the one for an unknown outcome.

// Abandon answers the producer, and keeps the batch's bytes.
func (pd *pending) Abandon(err error) {
	p := pd.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	sink := pd.sink
	p.answer(pd, p.dropError(err), true)
	pd.sink = sink // for release
}

// Abandon answers the caller.
func (ps *pendingStart) Abandon(err error) {
	if ps.done != nil {
		ps.done(-1, protocol.Errorf(kerr.NotLeaderForPartition, "%v", err))
		ps.done = nil
	}
}
