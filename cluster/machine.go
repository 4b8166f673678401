package cluster

import (
	"fmt"
	"sync/atomic"
)

// Machine applies commands in the order of the metadata group's log. Apply and Restore
// may be called by one goroutine at a time, which owns the machine. Image and Snapshot
// may be called by any.
type Machine struct {
	image  atomic.Pointer[Image]
	broken error // why no further command is applied

	recent [1021]atomic.Uint64 // see Applied
}

// NewMachine returns a machine with an empty image.
func NewMachine() *Machine {
	m := &Machine{}
	m.image.Store(emptyImage())
	return m
}

// Image returns the current image.
func (m *Machine) Image() *Image { return m.image.Load() }

// Apply applies the command at an index of the log, and publishes the next image.
// Result.Err says why a command changed nothing. If it wraps [ErrUnknownCommand] or
// [ErrCorruptCommand], the machine has stopped, and every later call returns the same
// error.
func (m *Machine) Apply(index uint64, command []byte) Result {
	if m.broken != nil {
		return Result{Err: m.broken}
	}
	before := m.Image()
	if index <= before.index {
		m.broken = fmt.Errorf("%w: index %d comes after %d", ErrCorruptCommand, index, before.index)
		return Result{Err: m.broken}
	}
	c, err := Decode(command)
	if err != nil {
		m.broken = fmt.Errorf("apply command at index %d: %w", index, err)
		return Result{Err: m.broken}
	}
	if err := before.admits(c); err != nil {
		after := *before
		after.index = index
		m.image.Store(&after)
		return Result{Err: err}
	}
	after := *before
	after.index = index
	result := c.apply(&after)
	if t, ok := c.(*Together); ok {
		m.recent[t.ID%uint64(len(m.recent))].Store(t.ID)
	}
	m.image.Store(&after)
	return result
}

// Applied reports whether the machine has applied this command a moment ago. It tells a proposer whose
// first answer was lost why its second attempt is refused. Any goroutine may call it.
func (m *Machine) Applied(c *Together) bool {
	return m.recent[c.ID%uint64(len(m.recent))].Load() == c.ID
}

// With returns the image after the command. It is for planning several commands, since
// each has to see the ones before it.
func (i *Image) With(c Command) *Image {
	after := *i
	c.apply(&after)
	return &after
}

// Snapshot returns the current image as bytes.
func (m *Machine) Snapshot() []byte { return m.Image().Snapshot() }

// Restore replaces the image by the one of a snapshot. On an error, which
// wraps [ErrCorruptSnapshot] or [ErrUnknownSnapshot], the machine stays as it
// was.
func (m *Machine) Restore(snapshot []byte) error {
	image, err := decodeSnapshot(snapshot)
	if err != nil {
		return fmt.Errorf("restore cluster metadata: %w", err)
	}
	m.broken = nil
	m.image.Store(image)
	return nil
}
