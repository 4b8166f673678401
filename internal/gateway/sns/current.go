package sns

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/wait"
)

// A node whose metadata lags would confirm a message that a new subscription never gets. To catch up for
// each publish costs too much. So a publish uses metadata that is at most maxLag old, and a change of a
// subscription is answered maxLag after it is committed.
const maxLag = 100 * time.Millisecond

// catchUp returns when this node knows all subscriptions that any node has confirmed.
func (g *Gateway) catchUp(ctx context.Context) error {
	if last := g.caughtUp.Load(); g.Queues.Definitions().OneNode() || last != nil && time.Since(*last) < maxLag {
		return nil
	}
	began := time.Now()
	_, err := g.Queues.CatchUp(ctx)
	if err == nil {
		g.caughtUp.Store(&began)
	}
	return err
}

// forAllNodes makes an action answer only when publishes on all nodes follow its change.
func (g *Gateway) forAllNodes(serve func(*aws.Request) error) func(*aws.Request) error {
	return func(r *aws.Request) error {
		err := serve(r)
		if err == nil && !g.Queues.Definitions().OneNode() && !wait.For(r.Context(), maxLag) {
			return r.Context().Err()
		}
		return err
	}
}
