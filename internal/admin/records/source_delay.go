package records

import (
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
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
