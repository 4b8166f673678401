package partition

// Group is what a partition proposes to.
//
// Deprecated: use [Proposer].
type Group = Proposer

// AnnounceMore does nothing.
//
// Deprecated: syncs are shared without it.
func (p *Partition) AnnounceMore() {}
