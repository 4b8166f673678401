package queue

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/peercall"
)

// spreadWithin is how long a change of definitions waits for a node that is heard from, and does not
// get the change.
const spreadWithin = 2 * time.Second

// Define changes definitions in the metadata, and returns when all living nodes have the change. It
// returns the version that the written ones have.
func (s *Service) Define(ctx context.Context, changes []cluster.DefinitionChange) (version uint64, err error) {
	cmd := &cluster.Define{ID: rand.Uint64() | 1, Changes: changes}
	if s.node.Image().Validate(cmd) != nil { // this node may lag
		image, err := s.host.CurrentImage(ctx)
		if err == nil {
			err = image.Validate(cmd)
		}
		if err != nil {
			return 0, err
		}
	}
	if _, err := s.node.Propose(ctx, cmd); err != nil {
		return 0, err
	}
	s.spread(ctx)
	return cmd.ID, nil
}

// spread waits until the other living nodes have this node's metadata.
func (s *Service) spread(ctx context.Context) {
	image := s.node.Image()
	if others := s.OtherNodes(); len(others) > 0 {
		ctx, cancel := context.WithTimeout(ctx, spreadWithin)
		defer cancel()
		s.peers.AskEach(ctx, others, binary.AppendUvarint([]byte{byte(peercall.AwaitMetadata)}, image.Index()), func(int32, []byte) {})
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
		for changed := s.node.Changed(); s.node.Image().Index() < index; changed = s.node.Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				reply(nil, peercall.ErrNoAnswer)
				return
			}
		}
		reply(peercall.Success(), nil)
	})
}

// CurrentImage returns metadata with all changes that any node had confirmed before the call.
func (s *Service) CurrentImage(ctx context.Context) (*cluster.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, AdminWait)
	defer cancel()
	return s.host.CurrentImage(ctx)
}

// Changed returns a channel that is closed at the next change of the metadata or of this node's replicas.
func (s *Service) Changed() <-chan struct{} { return s.node.Changed() }

// NodeID returns the id of this node.
func (s *Service) NodeID() int32 { return s.node.NodeID() }
