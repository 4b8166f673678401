package replication

import (
	"time"

	"github.com/fanfold/fanfold/internal/raftextra"
)

// extraCalls implements raftextra.Group.
type extraCalls struct{ g *Group }

func init() {
	raftextra.Of = func(group any) raftextra.Group { return extraCalls{group.(*Group)} }
	raftextra.OfNode = func(node any) raftextra.Node { return nodeFaults{node.(*Node)} }
	raftextra.OfMetadata = func(group any) raftextra.Metadata { return metadataFaults{group.(*MetadataGroup)} }
	raftextra.ReplayMetadata = func(dir string, machine any) error { return replayMetadata(dir, machine.(MetadataMachine)) }
}

func (e extraCalls) ConfirmedSince(t time.Time) bool { return e.g.confirmedSince(t) }

func (e extraCalls) Replicating() bool { return e.g.replicating() }

func (e extraCalls) FetchedFromFollower() { e.g.requestPromptNotices() }
