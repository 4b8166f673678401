package broker

import (
	"context"

	"github.com/fanfold/fanfold/cluster"
)

// A node's metadata may lag for any time. That does no harm where a client gets an error and
// tries again. But "this topic is deleted" and "this group begins at the end" cannot be taken
// back. Such decisions use the functions of this file.

// currentImage returns metadata that has all changes that any node had confirmed before the
// call. In a cluster it asks the metadata's leader, which writes to a majority's disks for it, so
// it is not for each request. It fails if the metadata has no leader.
func (s *Server) currentImage(ctx context.Context) (*cluster.Image, error) {
	if n, ok := s.node.(follower); ok {
		if err := n.CatchUp(ctx); err != nil {
			return nil, err
		}
	}
	return s.node.Image(), nil
}

// topicDeleted reports whether a topic that once had this id is deleted. It waits only if this
// node knows nothing about the id.
func (s *Server) topicDeleted(ctx context.Context, id cluster.TopicID) (bool, error) {
	image := s.node.Image()
	if image.TopicByID(id) == nil && image.Deleted(id) == nil {
		var err error
		if image, err = s.currentImage(ctx); err != nil {
			return false, err
		}
	}
	return image.TopicByID(id) == nil, nil
}

// topicExists reports whether there is a topic of this name. It waits only if this node knows
// none.
func (s *Server) topicExists(ctx context.Context, name string) (bool, error) {
	if s.node.Image().Topic(name) != nil {
		return true, nil
	}
	image, err := s.currentImage(ctx)
	return err == nil && image.Topic(name) != nil, err
}
