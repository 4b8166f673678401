package records

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

func (s *Source) hasTTL() bool {
	return slices.ContainsFunc(s.Headers, func(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderTTL })
}

// Expire makes queues give each record up if it has waited for that long. 0 does nothing.
func (s *Source) Expire(ttl time.Duration) error {
	switch {
	case ttl == 0:
	case ttl < time.Millisecond || ttl > queuewire.MaxTTL:
		return errors.New("must be from 1ms to ten years")
	case s.hasTTL():
		return errors.New("cannot be used with the header " + queuewire.HeaderTTL)
	default:
		s.Headers = append(s.Headers, kgo.RecordHeader{Key: queuewire.HeaderTTL, Value: strconv.AppendInt(nil, ttl.Milliseconds(), 10)})
	}
	return nil
}

// ttlIgnored reports whether the records have a time to live that no group of the topic honours.
func (s *Source) ttlIgnored(ctx context.Context, c *admin.Client, topic string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	return s.hasTTL() && admin.IgnoresTTL(ctx, c, topic)
}
