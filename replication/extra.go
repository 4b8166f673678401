package replication

import (
	"time"

	"github.com/fanfold/fanfold/internal/raftextra"
)

// extraCalls implements raftextra.Group.
type extraCalls struct{ g *Group }

// Internal returns the calls that a broker needs for fetches.
// It is not for use outside this module, and may change in any release.
func (g *Group) Internal() raftextra.Group { return extraCalls{g} }

func (e extraCalls) ConfirmedSince(t time.Time) bool { return e.g.confirmedSince(t) }

func (e extraCalls) Replicating() bool { return e.g.replicating() }

func (e extraCalls) FetchedFromFollower() { e.g.requestPromptNotices() }
