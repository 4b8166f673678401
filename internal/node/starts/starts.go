// Package starts tells a data directory from its copies, and from older states of itself.
//
// Whenever a process starts with a directory, the directory gets a [Start]: a number above
// the last one, and a random id that no copy can get. While the process runs, it counts a
// step now and then after it has written something. All of this is durable before any other
// node is told. The others remember the newest start that they were told of. When the
// directory comes back, they compare it with its [History]. If it is missing there, it has
// happened to another copy of the directory. No clocks are compared.
//
// The package has no goroutines and no files of its own.
package starts

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Start is one life of a process with a data directory.
type Start struct {
	Number uint64
	ID     uint64
	Steps  uint32
}

// Later reports whether s is a later start of the same directory, or the same start after
// more steps.
func (s Start) Later(than Start) bool {
	return s.Number > than.Number || s.Number == than.Number && s.Steps > than.Steps
}

// History has the newest starts of a directory in their order, at most [Most]. Their
// numbers have no gaps.
type History []Start

// Most is how many starts are remembered. For an older start nobody can tell to which copy
// it belongs.
const Most = 64

// Next returns the history with one more start. The first start gets the current time as
// its number. So a directory that has lost its history is not taken for an older state of
// itself.
func (h History) Next(id uint64, now time.Time) History {
	number := uint64(max(now.UnixNano(), 1))
	if len(h) > 0 {
		number = h[len(h)-1].Number + 1
	}
	next := append(slices.Clone(h), Start{Number: number, ID: id})
	return next[max(0, len(next)-Most):]
}

// Step returns the history with one more step of the newest start. There must be a start.
func (h History) Step() History {
	next := slices.Clone(h)
	next[len(next)-1].Steps++
	return next
}

// Newest returns the newest start, and zero if there is none.
func (h History) Newest() Start {
	if len(h) == 0 {
		return Start{}
	}
	return h[len(h)-1]
}

// Lacks reports whether others were told something about the directory that its history
// does not have. It returns false if that cannot be known: there is no history, or told is
// older than it.
func (h History) Lacks(told Start) bool {
	switch {
	case len(h) == 0 || told.Number < h[0].Number:
		return false
	case told.Number > h.Newest().Number:
		return true
	}
	own := h[told.Number-h[0].Number]
	return own.ID != told.ID || own.Steps < told.Steps
}

const (
	startBytes = 8 + 4
	// MostBytes is the length of the longest history that was encoded.
	MostBytes = 8 + Most*startBytes
)

// Encode writes the number of the first start (uint64), and for each its id (uint64) and
// its steps (uint32), in big endian. An empty history has no bytes.
func (h History) Encode() []byte {
	if len(h) == 0 {
		return nil
	}
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(h)*startBytes), h[0].Number)
	for _, s := range h {
		b = binary.BigEndian.AppendUint64(b, s.ID)
		b = binary.BigEndian.AppendUint32(b, s.Steps)
	}
	return b
}

// Decode reads what Encode wrote.
func Decode(b []byte) (History, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if len(b) < 8+startBytes || len(b) > MostBytes || (len(b)-8)%startBytes != 0 {
		return nil, fmt.Errorf("history of starts has %d bytes", len(b))
	}
	first := binary.BigEndian.Uint64(b)
	h := make(History, (len(b)-8)/startBytes)
	if first+uint64(len(h)) < first {
		return nil, errors.New("history of starts has a number that is too high")
	}
	for i := range h {
		at := b[8+i*startBytes:]
		h[i] = Start{Number: first + uint64(i), ID: binary.BigEndian.Uint64(at), Steps: binary.BigEndian.Uint32(at[8:])}
	}
	return h, nil
}
