package records

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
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
	s.delay = d
	s.Headers = append(s.Headers, kgo.RecordHeader{Key: headerDeliverAfter, Value: strconv.AppendInt(nil, d.Milliseconds(), 10)})
}

// beyondRetention returns a warning if the topic would delete the records before their delay ends.
func (s *Source) beyondRetention(ctx context.Context, c *admin.Client, topic string) []string {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	if s.delay == 0 || !admin.NoQueueHas(ctx, c, topic, setting.Spare) {
		return nil
	}
	described, _ := c.Admin.DescribeTopicConfigs(ctx, topic) // without an answer, `queue describe` still reports it
	values := map[string]string{}
	for _, resource := range described {
		for _, config := range resource.Configs {
			values[config.Key] = config.MaybeValue()
		}
	}
	retention, err := strconv.ParseInt(values["retention.ms"], 10, 64)
	if err != nil || retention < 0 || s.delay.Milliseconds() < retention || !strings.Contains(values["cleanup.policy"], "delete") {
		return nil
	}
	return []string{fmt.Sprintf("topic %[1]s deletes records after %[2]s, before their delay ends; keep them with: fanfold queue create %[1]s -c %[3]s=true",
		topic, units.FormatMillis(retention), setting.Spare)}
}
