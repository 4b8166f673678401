package replication

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// snapshotPart is how many bytes of a snapshot one request has.
const snapshotPart = 1 << 20

// snapshotRequest is a part of the snapshot of a group without segments.
type snapshotRequest struct {
	manifest        // without state
	size, sum, from uint32
	part            []byte
}

func (q snapshotRequest) encode(b []byte) []byte {
	b = codec.AppendUint64s(b, q.index, q.term, q.configIndex)
	b = codec.AppendBytes(b, q.configuration)
	for _, v := range []uint32{q.size, q.sum, q.from} {
		b = codec.AppendUint32(b, v)
	}
	return codec.AppendBytes(b, q.part)
}

func decodeSnapshotRequest(r *codec.Reader) (snapshotRequest, error) {
	var q snapshotRequest
	q.index, q.term, q.configIndex = r.Uint64(), r.Uint64(), r.Uint64()
	q.configuration = r.Bytes()
	q.size, q.sum, q.from = r.Uint32(), r.Uint32(), r.Uint32()
	q.part = r.Bytes()
	if err := r.End(); err != nil {
		return q, err
	}
	if q.size > manifestMaxBytes/2 || uint64(q.from)+uint64(len(q.part)) > uint64(q.size) {
		return q, fmt.Errorf("%d bytes from %d on of a snapshot of %d", len(q.part), q.from, q.size)
	}
	return q, checkConfiguration(q.configuration)
}

// sendSnapshot sends a snapshot in parts. The receiver says where the next part has to
// begin.
func (t *transport) sendSnapshot(id raft.ServerID, a *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	state, err := io.ReadAll(io.LimitReader(data, a.Size))
	if err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	q := snapshotRequest{
		manifest: manifest{index: a.LastLogIndex, term: a.LastLogTerm, configIndex: a.ConfigurationIndex, configuration: a.Configuration},
		size:     uint32(len(state)), sum: crc32.Checksum(state, castagnoli),
	}
	return t.insist(id, a.Term, func(ctx context.Context) error {
		for {
			q.part = state[q.from:min(int(q.from)+snapshotPart, len(state))]
			b := q.encode(t.headTo(id, a.Term).encode(nil))
			var term uint64
			var done bool
			var next uint32
			err := t.router.call(ctx, nodeOf(id), peer.Bulk, peer.Frame{Kind: peer.Install, Head: b}, func(b []byte) (err error) {
				term, done, next, err = decodeSnapshotAnswer(b)
				return err
			})
			if err != nil {
				return err
			}
			if done || next > q.size {
				resp.Term, resp.Success = term, done
				return nil
			}
			q.from = next
		}
	})
}

func encodeSnapshotAnswer(term uint64, done bool, next uint32) []byte {
	return codec.AppendUint32(encodeVerdict(term, done), next)
}

func decodeSnapshotAnswer(b []byte) (term uint64, done bool, next uint32, err error) {
	r := codec.NewReader(b)
	term, done, next = r.Term(), r.Uint8() != 0, r.Uint32()
	return term, done, next, r.End()
}

// incomingSnapshot is the received part of a snapshot.
type incomingSnapshot struct {
	of    snapshotRequest // without part
	state []byte
}

// add takes the next part of a snapshot, or the first of another.
func (s *incomingSnapshot) add(q snapshotRequest) {
	if s.of.index != q.index || s.of.term != q.term || s.of.size != q.size || s.of.sum != q.sum {
		s.of, s.state = q, nil
		s.of.part, s.of.configuration = nil, nil
	}
	if int(q.from) == len(s.state) {
		s.state = append(s.state, q.part...)
	}
}

var errSnapshotDamaged = errors.New("snapshot was damaged on its way")

// receiveSnapshot takes a part of a snapshot. When all of it is there, it is stored, and a
// new raft instance is started over it. Raft does not install it itself, because it would
// keep its old last index. If that is after the snapshot, replication would never go on.
// What is in a snapshot is committed, whoever sends it and whenever.
func (t *transport) receiveSnapshot(m *peer.Message, h rpcHead, r *codec.Reader) error {
	defer m.Release()
	q, err := decodeSnapshotRequest(r)
	if err != nil {
		return fmt.Errorf("install request: %w", err)
	}
	taker, ok := t.observe.(snapshotTaker)
	if !ok {
		return errNoReplica
	}
	t.incoming.Lock()
	defer t.incoming.Unlock()
	if !taker.takesSnapshot(q.index) {
		m.Reply(encodeSnapshotAnswer(h.term, true, 0))
		return nil
	}
	s := &t.incoming.incomingSnapshot
	s.add(q)
	if len(s.state) < int(q.size) {
		m.Reply(encodeSnapshotAnswer(h.term, false, uint32(len(s.state))))
		return nil
	}
	state := s.state
	s.state, s.of = nil, snapshotRequest{}
	if crc32.Checksum(state, castagnoli) != q.sum {
		return errSnapshotDamaged
	}
	q.state = state
	q.configuration = append([]byte(nil), q.configuration...)
	if err := taker.takeSnapshot(q.manifest, h.term); err != nil {
		return fmt.Errorf("install snapshot: %w", err)
	}
	m.Reply(encodeSnapshotAnswer(h.term, true, 0))
	return nil
}
