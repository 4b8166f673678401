package peercall

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/protocol"
)

// Key names a partition, and perhaps a group that reads it. It converts to and from share.Key.
type Key struct {
	Group     string
	Topic     [16]byte
	Partition int32
}

// LeaderRequest is the common form of most calls to the leader of a partition. Each call says
// what its numbers mean.
type LeaderRequest struct {
	Call                   Call
	Key                    Key
	Offset, Number, Millis int64
	Body                   string // only for Take, Settle, Publish and Hold
}

// LeaderAnswer is the answer to a LeaderRequest.
type LeaderAnswer struct {
	Number int64 // the partition's high watermark, unless the call says otherwise
	Body   []byte
}

// LeaderHandler carries out a request at the replica that leads. It must not block. After an
// error the caller tries again.
type LeaderHandler func(req LeaderRequest, r node.Replica, done func(LeaderAnswer, error))

// leaderHead is the bytes before the key: the call, three numbers, and then the key's own head.
// That is the one of a DeleteState request, whose encoder wrote it in the first release.
const leaderHead = 1 + 3*8 + 1 + 4

func (q *LeaderRequest) encode() []byte {
	key := stored.ShareStateKey{Group: q.Key.Group, Topic: q.Key.Topic, Partition: q.Key.Partition}.Append(nil)
	b := append(make([]byte, 0, leaderHead+len(key)+len(q.Body)), byte(q.Call))
	for _, n := range [...]int64{q.Offset, q.Number, q.Millis} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	b = append(binary.BigEndian.AppendUint32(append(b, byte(DeleteState)), uint32(len(key))), key...)
	return append(b, q.Body...)
}

func parseLeaderRequest(b []byte) (LeaderRequest, error) {
	if len(b) < leaderHead || Call(b[25]) != DeleteState {
		return LeaderRequest{}, ErrMalformed
	}
	end, size := leaderHead+int64(binary.BigEndian.Uint32(b[26:])), int64(len(b))
	if call := Call(b[0]); end > size || end < size && call != Take && call != Settle && call != Publish && call != Hold {
		return LeaderRequest{}, ErrMalformed
	}
	k, err := stored.ParseShareStateKey(b[leaderHead:end])
	number := func(at int) int64 { return int64(binary.BigEndian.Uint64(b[at:])) }
	return LeaderRequest{Call(b[0]), Key{k.Group, k.Topic, k.Partition}, number(1), number(9), number(17), string(b[end:])}, err
}

// HandleLeader registers the handler of some calls that are a LeaderRequest.
func (p *Peers) HandleLeader(h LeaderHandler, calls ...Call) {
	p.Handle(p.answerAsLeader, calls...)
	for _, c := range calls {
		p.leaders[c] = h
	}
}

func (p *Peers) answerAsLeader(request []byte, reply Reply) {
	req, err := parseLeaderRequest(request)
	if err != nil {
		reply(nil, err)
		return
	}
	p.asLeader(req, func(a LeaderAnswer, err error) {
		reply(append(binary.BigEndian.AppendUint64(nil, uint64(a.Number)), a.Body...), err)
	})
}

// asLeader passes a request to its handler, if this node leads the partition.
func (p *Peers) asLeader(req LeaderRequest, done func(LeaderAnswer, error)) {
	r, err := p.host.ReplicaByID(req.Key.Topic, req.Key.Partition)
	if err == nil && !r.Serving() {
		err = errors.New("this node does not lead the partition")
	}
	if err != nil {
		done(LeaderAnswer{}, err)
		return
	}
	p.leaders[req.Call](req, r, done)
}

// AskLeader asks the leader of a partition, which may be this node, until it answers or ctx ends.
func (p *Peers) AskLeader(ctx context.Context, req LeaderRequest, done func(LeaderAnswer, error)) {
	c := &leaderCall{req: req, done: done}
	c.Start(ctx, p, c)
}

// AwaitLeader is AskLeader for a caller that waits.
func (p *Peers) AwaitLeader(ctx context.Context, req LeaderRequest) (answer LeaderAnswer, err error) {
	done := make(chan error, 1)
	p.AskLeader(ctx, req, func(a LeaderAnswer, err error) {
		answer = a
		done <- err
	})
	err = <-done
	return answer, err
}

// leaderCall is a LeaderRequest until it has its answer (Retried).
type leaderCall struct {
	Retry
	req  LeaderRequest
	done func(LeaderAnswer, error)
}

func (c *leaderCall) Leader() (int32, error) {
	return c.peers.node.Leader(c.req.Key.Topic, c.req.Key.Partition).Node, nil
}

func (c *leaderCall) Here() {
	c.peers.asLeader(c.req, func(a LeaderAnswer, err error) {
		if err != nil {
			c.again(err, ownBackoff)
			return
		}
		c.done(a, nil)
	})
}

func (c *leaderCall) Encode() []byte { return c.req.encode() }

func (c *leaderCall) Accept(b []byte) error {
	if len(b) < 8 {
		return ErrMalformed
	}
	c.done(LeaderAnswer{int64(binary.BigEndian.Uint64(b)), bytes.Clone(b[8:])}, nil)
	return nil
}

func (c *leaderCall) GiveUp(err error) {
	c.done(LeaderAnswer{}, protocol.Errorf(kerr.LeaderNotAvailable, "the partition's leader does not answer: %v", err))
}
