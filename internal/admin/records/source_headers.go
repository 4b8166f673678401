package records

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

func (s *Source) hasHeader(name string) bool {
	return slices.ContainsFunc(s.Headers, func(h kgo.RecordHeader) bool { return h.Key == name })
}

// addHeader gives each record a header that it does not have yet.
func (s *Source) addHeader(name string, value []byte) error {
	if s.hasHeader(name) {
		return errors.New("cannot be used with the header " + name)
	}
	s.Headers = append(s.Headers, kgo.RecordHeader{Key: name, Value: value})
	return nil
}

// Prioritize gives each record a priority, which is a number from 0 to 255.
func (s *Source) Prioritize(text string) error {
	priority, err := queuewire.ParsePriority([]byte(text))
	if err != nil {
		return fmt.Errorf("must be a whole number from 0 to 255, not %.20q", text)
	}
	return s.addHeader(queuewire.HeaderPriority, queuewire.FormatPriority(priority))
}

// Expire makes queues give each record up if it has waited for that long. 0 does nothing.
func (s *Source) Expire(ttl time.Duration) error {
	switch {
	case ttl == 0:
		return nil
	case ttl < time.Millisecond || ttl > queuewire.MaxTTL:
		return errors.New("must be from 1ms to ten years")
	}
	return s.addHeader(queuewire.HeaderTTL, strconv.AppendInt(nil, ttl.Milliseconds(), 10))
}

// Identify gives all records the same id, by which queues find duplicates.
func (s *Source) Identify(id string) error {
	return s.addHeader(queuewire.HeaderID, []byte(id))
}

// ignoredHeaders returns a warning for each header of the records that no queue of the topic honours.
func (s *Source) ignoredHeaders(ctx context.Context, c *admin.Client, topic string) (warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	for _, h := range []struct {
		has                bool
		config, what, flag string
	}{
		{s.HasDelay(), setting.Delays, "delays, so its readers get the records at once", "--delays"},
		{s.hasHeader(queuewire.HeaderPriority), setting.Priorities, "priorities", "--priorities"},
		{s.hasHeader(queuewire.HeaderTTL), setting.TTLHeaders, "the time to live of a record", "--ttl-headers"},
		{s.hasHeader(queuewire.HeaderID), setting.DedupWindow, "ids, so duplicates become jobs too", "--dedup-window 5m"},
	} {
		if h.has && admin.NoQueueHas(ctx, c, topic, h.config) {
			warnings = append(warnings, fmt.Sprintf("no queue of topic %[1]s honours %[2]s; change that with: fanfold queue create %[1]s %[3]s", topic, h.what, h.flag))
		}
	}
	return warnings
}
