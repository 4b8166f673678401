package host

import (
	"context"

	"github.com/fanfold/fanfold/cluster"
)

// A node's metadata may lag for any time. That does no harm where a client gets an error and
// tries again. But "this topic is deleted" and "this group begins at the end" cannot be taken
// back. Such decisions use the functions of this file.

// CurrentImage returns metadata that has all changes that any node had confirmed before the
// call. In a cluster it asks the metadata's leader, which writes to a majority's disks for it, so
// it is not for each request. It fails if the metadata has no leader.
func (h *Host) CurrentImage(ctx context.Context) (*cluster.Image, error) {
	if err := h.node.CatchUp(ctx); err != nil {
		return nil, err
	}
	return h.node.Image(), nil
}

// TopicDeleted reports whether a topic that once had this id is deleted. It waits only if this
// node knows nothing about the id.
func (h *Host) TopicDeleted(ctx context.Context, id cluster.TopicID) (bool, error) {
	image := h.node.Image()
	if image.TopicByID(id) == nil && image.Deleted(id) == nil {
		var err error
		if image, err = h.CurrentImage(ctx); err != nil {
			return false, err
		}
	}
	return image.TopicByID(id) == nil, nil
}

// TopicExists reports whether there is a topic of this name. It waits only if this node knows
// none.
func (h *Host) TopicExists(ctx context.Context, name string) (bool, error) {
	if h.node.Image().Topic(name) != nil {
		return true, nil
	}
	image, err := h.CurrentImage(ctx)
	return err == nil && image.Topic(name) != nil, err
}
