package mirror

import (
	"context"

	"github.com/fanfold/fanfold/internal/admin"
)

// isOnHold reports whether the cluster confirms that it is on hold, and so starts no push requests.
func (c *cluster) isOnHold(ctx context.Context) bool {
	hold, err := admin.HoldOf(ctx, c.Client)
	return err == nil && hold != ""
}
