package cuts

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/replication"
)

// step is what one node asks the others for while it takes a cut. The answer is a list of partitions.
//
//	request   the call (uint8), kind (uint8), the cut's id (uint64), the longest pause in ms (uint16), partitions
//	partition topic id (16 bytes), number (int32)
type step struct {
	kind  byte
	cut   uint64
	pause time.Duration
	of    []replication.GroupID
}

// The kinds of steps.
const (
	stepHold    byte = iota + 1
	stepConfirm      // answers with the partitions that the node leads
	stepRelease      // answers with those of its partitions that the node has never written
	stepEnd
)

var errTooSlow = errors.New("the nodes have not agreed in the time that writers may wait; if they are busy or far apart, raise --max-pause")

func (st step) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{byte(peercall.CutStep), st.kind}, st.cut)
	return appendGroups(binary.BigEndian.AppendUint16(b, uint16(st.pause.Milliseconds())), st.of)
}

func decodeStep(request []byte) (st step, err error) {
	const head = 1 + 1 + 8 + 2
	if len(request) < head {
		return st, peercall.ErrMalformed
	}
	st.kind, st.cut = request[1], binary.BigEndian.Uint64(request[2:])
	st.pause = time.Duration(binary.BigEndian.Uint16(request[10:])) * time.Millisecond
	st.of, err = decodeGroups(request[head:])
	return st, err
}

func appendGroups(b []byte, ids []replication.GroupID) []byte {
	for _, id := range ids {
		b = binary.BigEndian.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
	}
	return b
}

func decodeGroups(b []byte) (ids []replication.GroupID, _ error) {
	r := binread.Reader{Rest: b, Short: peercall.ErrMalformed}
	for len(r.Rest) > 0 && r.Err == nil {
		ids = append(ids, replication.GroupID{Topic: r.UUID(), Partition: int32(r.Uint32())})
	}
	return ids, r.Err
}

// ask has a node do a step. It may be this node.
func (s *Service) ask(ctx context.Context, node int32, st step) ([]replication.GroupID, error) {
	answer, err := peercall.Await(ctx, func(reply peercall.Reply) {
		if node == s.node.NodeID() {
			s.answerPeer(st.encode(), reply)
		} else {
			s.peers.Ask(node, st.encode(), reply)
		}
	})
	if errors.Is(err, peercall.ErrNoAnswer) {
		err = errTooSlow
	}
	if err != nil {
		return nil, fmt.Errorf("node %d: %w", node, err)
	}
	return decodeGroups(answer)
}

func (s *Service) answerPeer(request []byte, reply peercall.Reply) {
	st, err := decodeStep(request)
	if err != nil {
		reply(nil, err)
		return
	}
	s.host.Go(func() {
		ids, err := s.do(st)
		reply(appendGroups(nil, ids), err)
	})
}

func (s *Service) do(st step) ([]replication.GroupID, error) {
	if st.kind == stepHold {
		return nil, s.hold(st.cut, st.pause)
	}
	k, err := s.find(st.cut)
	if err != nil {
		return nil, err
	}
	switch st.kind {
	case stepConfirm:
		confirmed := k.Confirm()
		s.change(st.cut, func(k *kept) { k.confirmed = confirmed })
		return confirmed, nil
	case stepRelease:
		empty := slices.DeleteFunc(st.of, func(id replication.GroupID) bool { return !s.node.NeverWritten(id) })
		if !k.Release() {
			return nil, errTooSlow
		}
		return empty, nil
	case stepEnd:
		k.end()
		return nil, nil
	}
	return nil, peercall.ErrMalformed
}
