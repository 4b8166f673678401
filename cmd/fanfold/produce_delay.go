package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Headers of a record that a queue is to deliver later.
const (
	headerDeliverAfter = "fanfold.deliver.after"
	headerDeliverAt    = "fanfold.deliver.at"
)

func isDelay(h kgo.RecordHeader) bool { return h.Key == headerDeliverAfter || h.Key == headerDeliverAt }

// addDelay gives all records the header for --delay.
func addDelay(source *recordSource, delay time.Duration) error {
	switch {
	case delay == 0:
		return nil
	case delay > queuewire.MaxDelay:
		return usagef("--delay can be %s at most", units.FormatMillis(queuewire.MaxDelay.Milliseconds()))
	case slices.ContainsFunc(source.headers, isDelay):
		return usagef("--delay cannot be used with the header %s or %s", headerDeliverAfter, headerDeliverAt)
	}
	source.headers = append(source.headers, kgo.RecordHeader{Key: headerDeliverAfter, Value: strconv.AppendInt(nil, delay.Milliseconds(), 10)})
	return nil
}

// warnOfIgnoredDelay warns if the records have a delay that no group of the topic honours.
func (a *app) warnOfIgnoredDelay(ctx context.Context, c *admin.Client, source *recordSource, topic string) {
	if !slices.ContainsFunc(source.headers, isDelay) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	if admin.IgnoresDelays(ctx, c, topic) {
		a.note(fmt.Sprintf("warning: no queue of topic %[1]s honours delays, so its readers get the records at once; change that with: fanfold queue create %[1]s --delays", topic))
	}
}
