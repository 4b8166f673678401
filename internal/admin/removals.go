package admin

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// ErrNoPreview is the error of WouldRemove with Apache Kafka, and for a group name over 255 bytes.
var ErrNoPreview = errors.New("the broker cannot count what this removes")

// WouldRemove asks the brokers what a change would remove. It is nil for nothing.
func WouldRemove(ctx context.Context, c *Client, p queuewire.Preview) (*queuewire.Removals, error) {
	switch a, _, err := c.send(ctx, queuewire.Call{Preview: &p}); {
	case err != nil:
		return nil, err
	case a == nil:
		return nil, ErrNoPreview
	case a.Failure != nil:
		return nil, a.Failure
	default:
		return a.Removes, nil
	}
}

// HoldOf returns what a restored cluster does not do yet.
func HoldOf(ctx context.Context, c *Client) (cluster.Hold, error) {
	resp, err := c.askAny(ctx, kmsg.NewPtrDescribeClusterRequest())
	if err != nil {
		return cluster.NoHold, c.Explain(ctx, "describe the cluster", err)
	}
	return backupwire.HoldOf(&resp.(*kmsg.DescribeClusterResponse).UnknownTags), nil
}
