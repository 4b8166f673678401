package sharehub

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// ErrAbandoned refuses a take whose worker no longer waits for the response.
var ErrAbandoned = protocol.Errorf(kerr.OperationNotAttempted, "a take with this id was abandoned; use a new id for each take")

// rememberedTakes is how many abandoned takes a partition remembers, at least.
const rememberedTakes = 1000

// abandonedTakes remembers the ids of abandoned takes. A take can reach the leader after it was abandoned, if it is a
// long poll or its node was frozen. When recent is full, it replaces older.
type abandonedTakes struct {
	recent, older map[uint64]bool
}

func (a *abandonedTakes) has(take uint64) bool { return a.recent[take] || a.older[take] }

func (a *abandonedTakes) add(take uint64) {
	if a.recent == nil || len(a.recent) >= rememberedTakes {
		a.older = a.recent
		a.recent = map[uint64]bool{}
	}
	a.recent[take] = true
}

// AbandonTake releases the records of a take (share.Worker.Take) as not started, and refuses further requests with its
// id. It returns when the release is stored.
func (p *Partition) AbandonTake(ctx context.Context, take uint64) error {
	if take == 0 {
		return nil // it stands for all takes without an id
	}
	return p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		p.mu.abandoned.add(take)
		s.ReturnTake(p.hub.now(), take)
		return s.Stored(token)
	})
}
