package cuts

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// runningHoldLevel is the feature level from which all nodes stop pushing when a hold begins. Release 0.6 checks for
// a hold only before a queue's first push.
const runningHoldLevel = 14

// holdCluster puts the running cluster on hold.
func (s *Service) holdCluster(ctx context.Context) error {
	image, err := s.currentImage(ctx)
	if err != nil {
		return err
	}
	if image.FeatureLevel() < runningHoldLevel {
		return protocol.Errorf(kerr.UnsupportedVersion,
			"a hold needs feature level %d: finish the upgrade of this cluster, or pause each push queue and schedule", runningHoldLevel)
	}
	return s.define(ctx, image.FailoverHold())
}
