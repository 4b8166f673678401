package node

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
	"github.com/fanfold/fanfold/replication/peer"
)

// The coordinator of a group wants to know how far the group is behind. For partitions that
// are on other nodes, it asks their leaders.

const (
	// BacklogWait is how long to wait for other nodes. If one does not answer in time, the
	// metrics come without its part.
	BacklogWait = 2 * time.Second

	// agesWithin is how long a node may look for the ages in one request. So if its disk is
	// slow, the rest of the answer still comes in time.
	agesWithin = BacklogWait / 4

	// maxPositions is how many positions a request may have. Heartbeats wait behind it.
	maxPositions = 4096
)

// Position is an offset of a partition at which somebody goes on reading.
type Position struct {
	replication.GroupID
	Offset int64
}

// Backlog says what a partition has for somebody who goes on reading at a position.
type Backlog struct {
	LogStart      int64 // −1: not known
	HighWatermark int64 // −1: not known
	// Oldest is the first timestamp of the batch with the first unread record, in Unix
	// milliseconds. −1 means that there is none, or that it is not known. It may also be OnlyMarkers.
	Oldest int64
}

// OnlyMarkers is the Oldest of a backlog that has only transaction markers and aborted records. Most clients do not
// commit past those, so such a reader has caught up although it has a lag. Releases before 0.8 take it for unknown.
const OnlyMarkers = -2

// Lag returns how many records there are from an offset on, or −1 if that is not known.
func (b Backlog) Lag(offset int64) int64 {
	if b.HighWatermark < 0 {
		return -1
	}
	return max(b.HighWatermark-max(offset, b.LogStart), 0)
}

// Backlogs asks a node what its replicas have from these positions on. If the node answers
// only in part, the last positions are missing from the result.
func (n *Node) Backlogs(ctx context.Context, node int32, from []Position) (all []Backlog) {
	if n.mesh == nil {
		return nil
	}
	for some := range slices.Chunk(from, maxPositions) {
		b, err := n.mesh.Call(ctx, node, peer.Urgent, peer.Frame{Kind: peer.Backlog, Head: encodePositions(some)})
		if err != nil {
			return all
		}
		list, err := decodeBacklogs(b, len(some))
		if err != nil {
			return all
		}
		all = append(all, list...)
	}
	return all
}

// answerBacklog answers a peer that wants to know how far its groups are behind.
func (n *Node) answerBacklog(m *peer.Message) {
	from, err := decodePositions(m.Payload)
	n.answer(m, err, agesWithin, func(ctx context.Context) ([]byte, error) {
		list := make([]Backlog, len(from))
		for i, p := range from {
			list[i] = BacklogHere(ctx, n, p)
		}
		return encodeBacklogs(list), nil
	})
}

// Partitions is what a node knows about its own replicas, and about the leaders of all
// partitions.
type Partitions interface {
	NodeID() int32
	Leader(topic [16]byte, partition int32) Leadership
	Replica(topic [16]byte, partition int32) (Replica, error)
}

// BacklogHere returns what the node's own replica has from a position on. The result is
// unknown if the replica could tell too little: it is not in sync, or it leads and has not
// found out yet what is committed. After ctx has ended, ages are not looked for.
func BacklogHere(ctx context.Context, n Partitions, p Position) Backlog {
	b := Backlog{LogStart: -1, HighWatermark: -1, Oldest: -1}
	l := n.Leader(p.Topic, p.Partition)
	if !slices.Contains(l.InSync, n.NodeID()) {
		return b
	}
	r, err := n.Replica(p.Topic, p.Partition)
	if err == nil && l.Node == n.NodeID() {
		_, _, err = r.LatestOffset(-1, 0)
	}
	if err != nil {
		return b
	}
	b.LogStart, b.HighWatermark = r.LogStartOffset(), r.HighWatermark()
	if offset := max(p.Offset, b.LogStart); offset < b.HighWatermark && ctx.Err() == nil {
		b.Oldest = oldestUnread(r, offset, b.HighWatermark)
	}
	return b
}

// maxSkippedBatches bounds the reads of oldestUnread.
const maxSkippedBatches = 100

// oldestUnread returns the first timestamp of the first batch from an offset on that a consumer would get, OnlyMarkers if
// there is none below end, or −1 if that is not known.
func oldestUnread(r Replica, offset, end int64) int64 {
	if p, ok := r.(*partition.Partition); ok && offset < p.Manifest().LocalStart {
		return p.Manifest().TimeAt(offset) // metrics cause no download
	}
	for skipped := 0; offset < end; skipped++ {
		h, aborted, ok := batchAt(r, offset, true)
		if !ok { // the batch may be in an open transaction, or behind one
			h, aborted, ok = batchAt(r, offset, false)
		}
		if !ok {
			return -1
		}
		if !h.IsControl() && !aborted || skipped == maxSkippedBatches {
			return h.BaseTimestamp
		}
		offset = h.NextOffset()
	}
	return OnlyMarkers
}

// batchAt returns the header of the batch that has an offset. Only a read of committed records finds out whether the
// batch was aborted.
func batchAt(r Replica, offset int64, committed bool) (h record.Header, aborted, ok bool) {
	got := r.Read(partition.FetchRequest{
		Offset: offset, MaxBytes: record.HeaderBytes, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1, Committed: committed,
	})
	defer got.Records.Release()
	var head [record.HeaderBytes]byte
	if got.Err != nil || got.Records.Len() < len(head) {
		return h, false, false
	}
	if _, err := got.Records.ReadAt(head[:], 0); err != nil {
		return h, false, false
	}
	h, err := record.ParseHeader(head[:])
	for _, t := range got.Aborted {
		aborted = aborted || t.ProducerID == h.ProducerID && t.FirstOffset <= h.BaseOffset
	}
	return h, aborted, err == nil
}

// A request has topic id, partition and offset of each position. The answer has the fields
// of a Backlog for each. All numbers are big-endian.
const (
	positionBytes = groupIDBytes + 8
	backlogBytes  = 3 * 8
)

func encodePositions(from []Position) []byte {
	b := make([]byte, 0, len(from)*positionBytes)
	for _, p := range from {
		b = binary.BigEndian.AppendUint64(appendGroupID(b, p.GroupID), uint64(p.Offset))
	}
	return b
}

func decodePositions(b []byte) (from []Position, err error) {
	if len(b)%positionBytes != 0 || len(b) > maxPositions*positionBytes {
		return nil, errPeerRequest
	}
	for item := range slices.Chunk(b, positionBytes) {
		from = append(from, Position{groupID(item), int64(binary.BigEndian.Uint64(item[groupIDBytes:]))})
	}
	return from, nil
}

func encodeBacklogs(list []Backlog) []byte {
	b := make([]byte, 0, len(list)*backlogBytes)
	for _, l := range list {
		b = binary.BigEndian.AppendUint64(b, uint64(l.LogStart))
		b = binary.BigEndian.AppendUint64(b, uint64(l.HighWatermark))
		b = binary.BigEndian.AppendUint64(b, uint64(l.Oldest))
	}
	return b
}

func decodeBacklogs(b []byte, count int) (list []Backlog, err error) {
	if len(b) != count*backlogBytes {
		return nil, errors.New("the response has the wrong length")
	}
	for item := range slices.Chunk(b, backlogBytes) {
		list = append(list, Backlog{
			LogStart:      int64(binary.BigEndian.Uint64(item)),
			HighWatermark: int64(binary.BigEndian.Uint64(item[8:])),
			Oldest:        int64(binary.BigEndian.Uint64(item[16:])),
		})
	}
	return list, nil
}
