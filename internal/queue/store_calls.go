package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/protocol"
)

// stateCall is a request to the node that has the state of a share partition (peercall.Retried).
// All such requests may arrive twice. On that node it is also the token of the machine's answer.
type stateCall struct {
	peercall.Retry
	store *Store
	ask   sharestate.Ask
	done  func(answer any, err error)
	here  *shard.Shard[*sharestate.Machine] // set if Leader has returned this node
}

// ask repeats a request until there is an answer or ctx ends. done is called once, and must not
// block. It gets the machine's answer, or the bytes of a state from another node.
func (s *Store) ask(ctx context.Context, ask sharestate.Ask, done func(answer any, err error)) {
	c := &stateCall{store: s, ask: ask, done: done}
	c.Start(ctx, s.srv.peers, c)
}

func (c *stateCall) Leader() (int32, error) {
	n := c.store.srv.node
	t := n.Image().Topic(StateTopic)
	if t == nil {
		return -1, errors.New("the topic was deleted")
	}
	number := StatePartitionOf(t, c.ask.Key)
	if c.here = c.store.Shards.At(number); c.here != nil && c.here.Leads() {
		return n.NodeID(), nil
	}
	if leader := n.Leader(t.ID, int32(number)).Node; leader != n.NodeID() {
		return leader, nil
	}
	return -1, nil // the machine here is still reading its partition
}

func (c *stateCall) Here() { c.store.submit(c.here, &c.ask, c) }

func (c *stateCall) Refused(err *kerr.Error) { c.Again(err) }

func (c *stateCall) Answered(answer any) {
	if err, ok := answer.(error); ok {
		c.done(nil, err)
		return
	}
	c.done(answer, nil)
}

func (c *stateCall) Encode() []byte {
	switch a := &c.ask; {
	case a.Load:
		return sharestate.AppendPart(nil, a.Key, a.Epoch, a.Session, a.From)
	case a.Peek:
		return sharestate.AppendSummary(nil, a.Key)
	case a.Delete:
		return sharestate.AppendDelete(nil, a.Key)
	}
	return sharestate.AppendSave(nil, c.ask.Save)
}

func (c *stateCall) Accept(b []byte) error {
	state, err := peercall.Decode(b)
	switch {
	case errors.Is(err, peercall.ErrMalformed):
		return err
	case err == nil && (c.ask.Load || c.ask.Peek):
		c.done(bytes.Clone(state), nil) // askState reads it
	default:
		c.done(nil, err)
	}
	return nil
}

func (c *stateCall) GiveUp(err error) {
	c.done(nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "the state of the share group cannot be reached: %v", err))
}

// submit asks a machine on this node.
func (s *Store) submit(to *shard.Shard[*sharestate.Machine], ask *sharestate.Ask, t machine.Token) {
	to.Submit(shard.Request[*sharestate.Machine]{Token: t, Urgent: true, Step: func(m *sharestate.Machine, now time.Time, out *machine.Effects) {
		switch {
		case ask.Load:
			m.Load(now, t, ask.Key, ask.Epoch, ask.Session, out)
		case ask.Delete:
			m.Delete(t, ask.Key, out)
		case ask.Peek:
			m.Peek(t, ask.Key, out)
		default:
			m.Save(now, t, ask.Save, out)
		}
	}})
}

// answerPeer answers a request of another node. If the state is not on this node, the other
// one asks again.
func (s *Store) answerPeer(request []byte, reply func([]byte, error)) {
	ask, err := sharestate.ParseAsk(request)
	if err != nil {
		reply(nil, err)
		return
	}
	t := s.srv.node.Image().Topic(StateTopic)
	if t == nil {
		reply(nil, errors.New("the topic is not known here"))
		return
	}
	one := s.Shards.At(StatePartitionOf(t, ask.Key))
	if one == nil {
		reply(nil, errors.New("this node does not have it"))
		return
	}
	s.submit(one, &ask, &coordinators.Callback{Done: func(answer any, refused *kerr.Error) {
		loaded, isState := answer.(sharestate.Loaded)
		err, _ := answer.(error)
		switch err = cmp.Or(err, loaded.Err); {
		case refused != nil:
			reply(nil, refused)
		case isState && err == nil:
			reply(sharestate.AppendLoaded(peercall.Success(), loaded, &ask))
		default:
			reply(peercall.Encode(nil, err), nil)
		}
	}})
}
