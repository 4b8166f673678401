package queue

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/wait"
)

// A node whose metadata lags would confirm a message that a new binding or subscription never gets. To
// catch up for each message costs too much. So messages are routed on metadata that is at most maxLag old.
// A change is answered when all nodes have it, or else when it is maxLag old.

const (
	maxLag = 100 * time.Millisecond
	// spreadWithin is how long a change waits for a node that is heard from, and does not get it.
	spreadWithin = 2 * time.Second
)

// recency is how old this node's metadata may be.
type recency struct {
	caughtUp   atomic.Pointer[time.Time] // when the last catching up began that has succeeded
	refreshing atomic.Bool
}

// Recent returns when this node's metadata has all changes for which Spread has returned on any node. While
// it is called often, it catches up ahead of time, and does not wait.
func (s *Service) Recent(ctx context.Context) error {
	if len(s.node.Image().Nodes()) <= 1 {
		return nil
	}
	age := maxLag
	if last := s.recency.caughtUp.Load(); last != nil {
		age = time.Since(*last)
	}
	if age >= maxLag {
		return s.catchUp(ctx)
	}
	if age >= maxLag*2/3 && s.recency.refreshing.CompareAndSwap(false, true) {
		s.host.Go(func() {
			defer s.recency.refreshing.Store(false)
			_ = s.catchUp(s.host.UntilStop()) // the next caller gets the error
		})
	}
	return nil
}

func (s *Service) catchUp(ctx context.Context) error {
	began := time.Now()
	_, err := s.CurrentImage(ctx)
	if err == nil {
		s.recency.caughtUp.Store(&began)
	}
	return err
}

// Spread waits until the other living nodes have this node's metadata, and the rest cannot pass Recent without it.
func (s *Service) Spread(ctx context.Context) {
	image, safe := s.node.Image(), time.Now().Add(maxLag)
	missing := len(image.Nodes()) - 1
	if others := s.OtherNodes(); len(others) > 0 {
		ctx, cancel := context.WithTimeout(ctx, spreadWithin)
		defer cancel()
		s.peers.AskEach(ctx, others, binary.AppendUvarint([]byte{byte(peercall.AwaitMetadata)}, image.Index()), func(int32, []byte) { missing-- })
	}
	if missing > 0 {
		wait.For(ctx, time.Until(safe))
	}
}

// answerAwaitMetadata answers when this node's metadata has reached an index.
func (s *Service) answerAwaitMetadata(request []byte, reply peercall.Reply) {
	index, n := binary.Uvarint(request[1:])
	if n <= 0 {
		reply(nil, peercall.ErrMalformed)
		return
	}
	s.host.Go(func() {
		ctx, cancel := context.WithTimeout(s.host.UntilStop(), spreadWithin)
		defer cancel()
		if err := s.awaitIndex(ctx, index); err != nil {
			reply(nil, err)
			return
		}
		reply(peercall.Success(), nil)
	})
}
