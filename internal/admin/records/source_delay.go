package records

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// Headers of a record that a queue is to deliver later.
const (
	headerDeliverAfter = "fanfold.deliver.after"
	headerDeliverAt    = "fanfold.deliver.at"
)

func isDelay(h kgo.RecordHeader) bool { return h.Key == headerDeliverAfter || h.Key == headerDeliverAt }

// HasDelay reports whether the records have a header that makes queues deliver them later.
func (s *Source) HasDelay() bool { return slices.ContainsFunc(s.Headers, isDelay) }

// Delay makes queues deliver each record that long after its timestamp.
func (s *Source) Delay(d time.Duration) {
	s.Headers = append(s.Headers, kgo.RecordHeader{Key: headerDeliverAfter, Value: strconv.AppendInt(nil, d.Milliseconds(), 10)})
}

// delayIgnored reports whether the records have a delay that no group of the topic honours.
func (s *Source) delayIgnored(ctx context.Context, c *admin.Client, topic string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	return s.HasDelay() && admin.IgnoresDelays(ctx, c, topic)
}
