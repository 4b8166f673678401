//go:build ci || processes

package services_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// largeJob is the size of jobs of which three fill a segment of 1 MiB.
const largeJob = 300 << 10

// sendLarge publishes large jobs whose values begin with a name of ten bytes, as take compares them.
func (g *queueRig) sendLarge(names ...string) {
	g.T.Helper()
	for _, name := range names {
		g.send(queueapi.Message{Value: append([]byte(name), make([]byte, largeJob)...)})
	}
}

// finishLarge publishes that many large jobs, and finishes them.
func (g *queueRig) finishLarge(jobs int) {
	g.T.Helper()
	for range jobs {
		g.sendLarge("large-job.")
		g.settle(queueapi.Ack, g.takeEach("large-job.")...)
	}
}

// metric returns the sum of a gauge's series.
func (g *queueRig) metric(name string) (sum int64) {
	g.T.Helper()
	families, err := g.Node(g.node).Metrics().Gather()
	g.Must(err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				sum += int64(m.GetGauge().GetValue())
			}
		}
	}
	return sum
}

func TestJobThatKeepsFinishedOnesIsNamed(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{TopicConfigs: map[string]string{"retention.ms": "60000", "segment.bytes": "1048576"}}, func(g *queueRig) {
		g.finishLarge(2)
		g.send(queueapi.Message{Delay: time.Hour})
		g.finishLarge(10)
		g.sendLarge("unfinished", "unfinished", "unfinished")
		if s := g.describe(); s.Partitions[0].Spared != 0 {
			g.T.Errorf("within the retention, %d bytes are spared", s.Partitions[0].Spared)
		}
		g.Pass(2 * time.Minute)
		s := g.describe()
		named := slices.ContainsFunc(s.Advice, func(text string) bool { return strings.Contains(text, "the job at offset 2;") })
		spared := s.Partitions[0].Spared
		if !named || spared < 9*largeJob || spared > 11*largeJob {
			g.T.Errorf("%d bytes are spared, and the advice is %q", spared, s.Advice)
		}
		if bytes, from := g.metric("fanfold_share_spared_bytes"), g.metric("fanfold_share_spared_from_offset"); bytes != spared || from != 2 {
			g.T.Errorf("the metrics have %d bytes from offset %d", bytes, from)
		}
		g.withClient(func(ctx context.Context, c *admin.Client) error {
			return jobs.ChangeSpans(ctx, c.Cluster(), g.queue, []jobs.Span{{First: 2, Last: 2}}, queuewire.GiveUp)
		})
		if s := g.describe(); s.Partitions[0].Spared != 0 {
			g.T.Errorf("without the job, %d bytes are spared", s.Partitions[0].Spared)
		}
	})
}
