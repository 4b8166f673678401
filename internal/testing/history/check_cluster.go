package history

import (
	"fmt"
	"maps"
	"slices"
)

// epoch notes that op shows the leader epoch of a batch.
func (c *checker) epoch(p *partition, op *Op) {
	at := p.epochs.at(uint64(op.Offset))
	shown := int32(op.To) + 1
	if *at != 0 && *at != shown {
		c.add(p, Anomaly{
			Kind: EpochChanged, Offset: op.Offset, Client: op.Client,
			Text: fmt.Sprintf("client %d was shown epoch %d, another was shown %d", op.Client, op.To, *at-1),
		})
		return
	}
	*at = shown
}

// finishEpochs checks that epochs rise along the log.
func (c *checker) finishEpochs(p *partition) {
	var highest int32
	p.epochs.all(func(offset uint64, at *int32) bool {
		if *at != 0 && *at < highest {
			c.add(p, Anomaly{
				Kind: EpochChanged, Offset: int64(offset),
				Text: fmt.Sprintf("it is of epoch %d, behind records of epoch %d", *at-1, highest-1),
			})
		}
		highest = max(highest, *at)
		return true
	})
}

// groupOffsets is what a group has committed for a partition, and what it was told about
// that.
type groupOffsets struct {
	committed frontier
	sent      []int64 // whatever became of it
	told      []told
}

// told is a committed offset that a client was told, plus 1.
type told struct {
	client uint32
	offset int64
}

func (p *partition) group(number uint32) *groupOffsets {
	g := p.groups[number]
	if g == nil {
		if p.groups == nil {
			p.groups = map[uint32]*groupOffsets{}
		}
		g = &groupOffsets{}
		p.groups[number] = g
	}
	return g
}

// commit notes that a group sent op. Bounds are offsets plus 1, and 0 means none.
func (c *checker) commit(p *partition, op *Op) {
	g := p.group(op.Client)
	if n := len(g.sent); n == 0 || g.sent[n-1] != op.Offset {
		g.sent = append(g.sent, op.Offset)
	}
	if op.Outcome == OK {
		g.committed.raise(op.End, op.Offset+1)
	}
}

// committed notes what a group was told about its committed offset.
func (c *checker) committed(p *partition, op *Op) {
	g := p.group(op.Client)
	if op.Start != 0 {
		if bound := g.committed.before(op.Start); op.Offset+1 < bound {
			c.add(p, Anomaly{
				Kind: CommitBack, Offset: op.Offset, Client: op.Client,
				Text: fmt.Sprintf("group %d was told this, it had been at %d", op.Client, bound-1),
			})
		}
	}
	g.committed.raise(op.End, op.Offset+1)
	if n := len(g.told); op.Offset >= 0 && (n == 0 || g.told[n-1].offset != op.Offset) {
		g.told = append(g.told, told{op.Client, op.Offset})
	}
}

// finishGroups checks that groups were only told offsets that they had sent. This is
// possible only at the end, because a commit may be seen before its own answer.
func (c *checker) finishGroups(p *partition) {
	for _, number := range slices.Sorted(maps.Keys(p.groups)) {
		g := p.groups[number]
		slices.Sort(g.sent)
		for _, t := range g.told {
			if _, found := slices.BinarySearch(g.sent, t.offset); !found {
				c.add(p, Anomaly{
					Kind: CommitPhantom, Offset: t.offset, Client: t.client,
					Text: fmt.Sprintf("group %d was told this, and has never sent it", number),
				})
			}
		}
	}
}
