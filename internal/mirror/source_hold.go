package mirror

import (
	"context"

	"github.com/fanfold/fanfold/internal/admin"
)

// isOnHold reports whether the cluster confirms that it is on hold.
func (c *cluster) isOnHold(ctx context.Context) bool {
	hold, err := admin.HoldOf(ctx, c.Client)
	return err == nil && hold != ""
}

// holdsPushes reports whether a hold keeps all nodes from starting push requests. A running node of release 0.6 ignores a
// new hold, so the cluster must have feature level 14, which also introduced replacement.
func (c *cluster) holdsPushes(ctx context.Context) bool {
	if !c.isOnHold(ctx) {
		return false
	}
	features, err := c.features(ctx)
	return err == nil && features.ReplacesJobs
}
