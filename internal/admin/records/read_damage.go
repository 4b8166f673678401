package records

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
)

// damagePatience is how long the reader waits for a record before it checks whether the next one
// is damaged. The client library tries damaged records again without an error, because another
// replica may take over.
const damagePatience = 5 * time.Second

// damaged returns an error if the next records of a range are damaged on their broker. It is nil
// if that is not known.
func damaged(ctx context.Context, c *admin.Client, r *admin.Ranges) error {
	ends, err := c.Admin.ListEndOffsets(ctx, r.Topics()...)
	if err != nil {
		return nil
	}
	topics, err := c.Admin.ListTopicsWithInternal(ctx, r.Topics()...)
	if err != nil {
		return nil
	}
	for p, pending := range r.Pending {
		end, ok := ends.Lookup(p.Topic, p.Partition)
		if !ok || end.Err != nil || end.Offset <= pending.From {
			continue
		}
		fetched, _, err := c.FetchOnce(ctx, topics[p.Topic], p.Partition, pending.From)
		if errors.Is(errors.Join(err, fetched.Err), kerr.CorruptMessage) {
			return fmt.Errorf("topic %q, partition %d: the broker's files are damaged from offset %d on, and its log says where (CORRUPT_MESSAGE); to read what is behind that: -p %d --from OFFSET",
				p.Topic, p.Partition, pending.From, p.Partition)
		}
	}
	return nil
}
