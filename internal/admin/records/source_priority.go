package records

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

func (s *Source) hasPriority() bool {
	return slices.ContainsFunc(s.Headers, func(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderPriority })
}

// Prioritize gives each record a priority, which is a number from 0 to 255.
func (s *Source) Prioritize(text string) error {
	priority, err := queuewire.ParsePriority([]byte(text))
	if err != nil {
		return fmt.Errorf("%.20q is no whole number from 0 to 255", text)
	}
	if s.hasPriority() {
		return fmt.Errorf("it cannot be used with the header %s", queuewire.HeaderPriority)
	}
	s.Headers = append(s.Headers, kgo.RecordHeader{Key: queuewire.HeaderPriority, Value: queuewire.FormatPriority(priority)})
	return nil
}

// priorityIgnored reports whether the records have a priority that no group of the topic honours.
func (s *Source) priorityIgnored(ctx context.Context, c *admin.Client, topic string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	return s.hasPriority() && admin.IgnoresPriorities(ctx, c, topic)
}
