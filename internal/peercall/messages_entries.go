package peercall

import (
	"encoding/binary"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// The calls that belong to the entries of queues.

// IndexRequest is for a leader whose metadata must have reached an index first.
type IndexRequest struct {
	Key
	Index uint64
}

func (q IndexRequest) pack() frame               { return frame{key: q.Key, number: int64(q.Index)} }
func (IndexRequest) unpack(f frame) IndexRequest { return IndexRequest{f.key, uint64(f.number)} }

// GroupAnswer is a group as its coordinator knows it.
type GroupAnswer struct {
	Index      uint64   // of metadata that has entries for all its topics
	Type       string   // "": there is no such group
	HasMembers bool     // of a share group
	Subscribed []string // the topics of these members
}

// The body is lines: the type, the state, and the topics.
func (a GroupAnswer) pack() (int64, []byte) {
	return int64(a.Index), []byte(strings.Join(append([]string{a.Type, a.State()}, a.Subscribed...), "\n"))
}

func (GroupAnswer) unpack(index int64, body []byte) GroupAnswer {
	kind, rest, _ := strings.Cut(string(body), "\n")
	lines := strings.Split(rest, "\n")
	return GroupAnswer{uint64(index), kind, lines[0] == stable, lines[1:]}
}

const stable = "Stable"

// State returns Kafka's word for the state of a share group.
func (a GroupAnswer) State() string {
	if a.HasMembers {
		return stable
	}
	return "Empty"
}

// RemoveStateRequest is for the state that a deleted queue has left.
type RemoveStateRequest struct {
	Key
	QueueID uint64
}

func (q RemoveStateRequest) pack() frame { return frame{key: q.Key, number: int64(q.QueueID)} }

func (RemoveStateRequest) unpack(f frame) RemoveStateRequest {
	return RemoveStateRequest{f.key, uint64(f.number)}
}

// OffsetRequest asks where a position is in a partition.
type OffsetRequest struct {
	Key
	Position queuewire.Position
}

func (q OffsetRequest) pack() frame {
	return frame{key: q.Key, offset: q.Position.N, number: int64(q.Position.Kind)}
}

func (OffsetRequest) unpack(f frame) OffsetRequest {
	return OffsetRequest{f.key, queuewire.Position{Kind: queuewire.PositionKind(f.number), N: f.offset}}
}

// OffsetAnswer is an offset within the log, and how many offsets the log has below it.
type OffsetAnswer struct{ Offset, Below int64 }

func (a OffsetAnswer) pack() (int64, []byte) { return a.Offset, binary.AppendVarint(nil, a.Below) }

func (OffsetAnswer) unpack(offset int64, body []byte) OffsetAnswer {
	below, _ := binary.Varint(body)
	return OffsetAnswer{offset, below}
}
