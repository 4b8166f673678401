package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// What nodes ask the metadata's leader, as payloads of peer.Propose:
//
//	request   what is asked                                     uint8
//	          milliseconds that the sender waits                uint32
//	          propose: the command, up to the end
//	          barrier, status: nothing
//	          forget: the node                                  int32
//	answer    what became of it                                 uint8
//	          done: index at which it is                        uint64
//	                status: the status, up to the end
//	          otherwise: the reason as a text, up to the end
const (
	opPropose metadataOp = 1 // commit a command
	opBarrier metadataOp = 2 // wait for everything that is committed now
	opForget  metadataOp = 3 // take a node's vote away
	opStatus  metadataOp = 4 // the group as its leader sees it

	answerDone    byte = 0
	answerNotDone byte = 1 // and it never will be
	answerUnknown byte = 2
)

// mostWaits is the longest time that a request can make a leader wait.
const mostWaits = time.Minute

type metadataOp byte

type metadataRequest struct {
	op      metadataOp
	timeout time.Duration
	command []byte
	node    int32
}

func (q metadataRequest) encode(b []byte) []byte {
	b = codec.AppendUint32(append(b, byte(q.op)), uint32(min(q.timeout, mostWaits).Milliseconds()))
	switch q.op {
	case opPropose:
		b = append(b, q.command...)
	case opForget:
		b = codec.AppendUint32(b, uint32(q.node))
	}
	return b
}

func decodeMetadataRequest(b []byte) (metadataRequest, error) {
	r := codec.NewReader(b)
	q := metadataRequest{op: metadataOp(r.Uint8()), timeout: min(time.Duration(r.Uint32())*time.Millisecond, mostWaits)}
	switch q.op {
	case opPropose:
		q.command = r.Take(len(r.Rest))
	case opForget:
		q.node = int32(r.Uint32())
	case opBarrier, opStatus:
	default:
		return q, fmt.Errorf("request %d to the metadata's leader is not known here", q.op)
	}
	return q, r.End()
}

type metadataAnswer struct {
	result byte
	index  uint64
	rest   []byte // the status, or the reason
}

func (a metadataAnswer) encode(b []byte) []byte {
	b = append(b, a.result)
	if a.result == answerDone {
		b = codec.AppendUint64s(b, a.index)
	}
	return append(b, a.rest...)
}

func decodeMetadataAnswer(b []byte) (metadataAnswer, error) {
	r := codec.NewReader(b)
	a := metadataAnswer{result: r.Uint8()}
	if a.result == answerDone {
		a.index = r.Uint64()
	}
	a.rest = bytes.Clone(r.Take(len(r.Rest)))
	if r.Err == nil && a.result > answerUnknown {
		return a, fmt.Errorf("answer %d of the metadata's leader is not known here", a.result)
	}
	return a, r.End()
}

func (a metadataAnswer) err() error {
	switch a.result {
	case answerDone:
		return nil
	case answerNotDone:
		return notDoneError{errors.New(string(a.rest))}
	}
	return fmt.Errorf("%w: %s", ErrOutcomeUnknown, a.rest)
}

// answerTo makes an answer out of an error, or of none.
func answerTo(index uint64, err error) metadataAnswer {
	var notDone notDoneError
	switch {
	case err == nil:
		return metadataAnswer{index: index}
	case errors.As(err, &notDone):
		return metadataAnswer{result: answerNotDone, rest: []byte(err.Error())}
	}
	return metadataAnswer{result: answerUnknown, rest: []byte(err.Error())}
}

// receivePropose handles a request of a node that takes this one for the metadata's leader.
func (s *Router) receivePropose(m *peer.Message) {
	g := s.metadata.Load()
	if g == nil {
		m.Refuse(errNoReplica)
		m.Release()
		return
	}
	q, err := decodeMetadataRequest(m.Payload)
	q.command = bytes.Clone(q.command)
	m.Release()
	if err != nil {
		m.Refuse(err)
		return
	}
	g.mu.Lock()
	r, stopped, trans := g.mu.raft, g.mu.stopped, g.mu.transport
	g.mu.Unlock()
	if r == nil || r.State() != raft.Leader || !trans.begin() {
		m.Reply(answerTo(0, notDoneError{raft.ErrNotLeader}).encode(nil))
		return
	}
	if g.forwarded.Add(1) > mostForwarded {
		g.forwarded.Add(-1)
		trans.end()
		m.Reply(answerTo(0, notDoneError{errors.New("too many requests at once")}).encode(nil))
		return
	}
	go func() {
		defer trans.end()
		defer g.forwarded.Add(-1)
		ctx, cancel := context.WithTimeout(trans.ctx, q.timeout)
		defer cancel()
		if q.op == opStatus {
			m.Reply(metadataAnswer{rest: g.ownStatus(r).encode(nil)}.encode(nil))
			return
		}
		m.Reply(answerTo(g.carryOut(ctx, r, stopped, q)).encode(nil))
	}()
}
