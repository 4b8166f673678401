package log

import (
	"context"
	"errors"
	"fmt"
)

// EmptySegments removes all records of the settled segments that lie wholly between the offsets from and end.
// It is a compaction that keeps nothing, and so reads nothing: one empty segment takes the place of them all.
// The caller has made sure that a batch follows them, because readers could not pass an empty end of the log.
//
// As with Compact, segments that were not replaced before an error stay as they are.
func (l *Log) EmptySegments(ctx context.Context, from, end int64) error {
	ctx, leave, err := l.compaction.enter(ctx)
	if err != nil {
		return err
	}
	defer leave()
	c := &compactor{l: l, ctx: ctx}
	if err := c.takeSettled(from, end); err != nil {
		return err
	}
	defer c.release()
	for i := 0; i < len(c.segs) && ctx.Err() == nil; {
		n := 1
		for i+n < len(c.segs) && c.segs[i].reaches(c.startAfter(i+n)) {
			n++
		}
		if err := c.empty(i, n); err != nil && !errors.Is(err, errDropped) {
			return fmt.Errorf("empty segments: %w", err)
		}
		i += n
	}
	return ctx.Err()
}

// takeSettled takes the settled segments that lie wholly between two offsets.
func (c *compactor) takeSettled(from, end int64) error {
	l := c.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usable(); err != nil {
		return err
	}
	for i, s := range l.mu.segs[:l.mu.state.settled] {
		if s.base >= from && s.endOffset <= end {
			s.acquire()
			c.segs, c.next = append(c.segs, s), l.mu.state.segs[i+1]
		}
	}
	return nil
}

// empty replaces n segments from i on by an empty one.
func (c *compactor) empty(i, n int) error {
	if n == 1 && c.segs[i].size == 0 {
		return nil
	}
	w := segmentWriter{c: c, old: c.segs[i : i+n], behind: c.startAfter(i + n - 1)}
	defer w.release()
	if err := w.begin(); err != nil {
		return err
	}
	return w.install()
}
