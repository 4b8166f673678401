package main

import (
	"fmt"
	"io"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/units"
)

// shownNotes is how many lines about replicas a topic gets.
const shownNotes = 20

// writeReplicaNotes writes a line for each replica that is not in sync, and for
// each partition that is being moved.
func writeReplicaNotes(out io.Writer, t *admin.DescribedTopic) error {
	var lines []string
	for i := range t.Partitions {
		p := &t.Partitions[i]
		for _, m := range p.NotInSync {
			lines = append(lines, fmt.Sprintf("partition %d: the replica on node %d is not in sync: %s", p.Partition, m.Node, m.Why))
		}
		if t.MinInSync != nil && p.Leader >= 0 {
			if needed := admin.NeededInSync(*t.MinInSync, p.Replicas, p.Adding, p.Removing); len(p.ISR) < needed {
				lines = append(lines, fmt.Sprintf("partition %d: writes with acks=all are refused: %d in sync, %d needed", p.Partition, len(p.ISR), needed))
			}
		}
		if len(p.Adding)+len(p.Removing) > 0 {
			lines = append(lines, fmt.Sprintf("partition %d moves: to nodes %s, from %s (fanfold cluster reassign --watch)", p.Partition, admin.JoinIDs(p.Adding), admin.JoinIDs(p.Removing)))
		}
	}
	if len(lines) > shownNotes {
		lines = append(lines[:shownNotes], fmt.Sprintf("and %s more such lines; all: -o json", units.FormatCount(int64(len(lines)-shownNotes))))
	}
	if len(lines) > 0 {
		lines = append([]string{""}, lines...)
	}
	for _, line := range lines {
		if line != "" {
			line = "  " + line
		}
		if _, err := fmt.Fprintln(out, line); err != nil {
			return err
		}
	}
	return nil
}
