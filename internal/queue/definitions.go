package queue

import (
	"context"
	"math/rand/v2"

	"github.com/fanfold/fanfold/cluster"
)

// Define changes definitions in the metadata, and returns when the change has spread. It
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
	s.Spread(ctx)
	return cmd.ID, nil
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
