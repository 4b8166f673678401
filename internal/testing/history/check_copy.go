package history

import (
	"errors"
	"io"
)

// CheckCopy checks the history of a cluster whose logs are copies of those of another one, the source. The copy must
// have each record that the source acknowledged or showed, at the same offset, and all rules for a log hold for it.
// Its ends, starts and epochs are its own. The offsets of groups are not checked, because copied ones may fall.
//
// copied tells which records of the source belong in the copy. Any other one is a [Phantom] there.
func CheckCopy(opts Options, source, target io.Reader, copied func(*Op) bool) (*Report, error) {
	c := newChecker(opts)
	sourceErr := merge([]io.Reader{source}, func(op *Op) {
		switch {
		case op.Kind == Produce && copied(op):
			op.Start = 0 // the source's own check compares the times
			c.produce(c.partition(op), op)
		case op.Kind == Fetch && op.Value != 0 && copied(op):
			c.observe(c.partition(op), op, cellAcked)
		}
	})
	for _, p := range c.partitions {
		p.ends = frontier{} // a copy may be behind
	}
	targetErr := merge([]io.Reader{target}, func(op *Op) {
		if op.Kind != Committed {
			c.op(op)
		}
	})
	if err := errors.Join(sourceErr, targetErr); err != nil {
		return nil, err
	}
	c.finish()
	return &c.report, nil
}
