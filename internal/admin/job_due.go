package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// MaxDue is how many delayed jobs DueJobs can skip and return together.
const MaxDue = queuewire.MostRuns

// DueJobs returns a page of the delayed jobs of a queue, in the order in which they are due. It leaves out the first skip
// of them. Of the cursors of the page, only Ends is set. It needs feature level 8.
func DueJobs(ctx context.Context, c *Client, q Queue, skip, most int) (*JobPage, error) {
	partitions, err := findQueue(ctx, c, q, true)
	if err != nil {
		return nil, err
	}
	page := &JobPage{}
	if page.Ends, err = Ends(ctx, c, q.Topic); err != nil {
		return nil, err
	}
	var delayed int64
	var asked []*QueuePartition
	for i := range partitions {
		if p := &partitions[i]; p.Note != "" {
			page.Problems = append(page.Problems, fmt.Errorf("partition %d: %s", p.Partition, p.Note))
		} else if count(p.Delayed) > 0 {
			delayed, asked = delayed+*p.Delayed, append(asked, p)
		}
	}
	err = cmp.Or(wait.Each(asked, countedTogether, func(p *QueuePartition) (err error) {
		*p, err = askForRuns(ctx, c, q, queuewire.RunsOf{Partition: p.Partition, Most: int32(skip + most), Due: true})
		return err
	})...)
	if err != nil {
		return nil, err
	}
	page.Jobs = firstDue(asked, skip, most)
	page.Before, page.Scanned = int64(skip), int64(len(page.Jobs))
	page.After = max(0, delayed-page.Before-page.Scanned)
	return page, page.readRecords(ctx, c, q.Topic)
}

// firstDue merges the runs of partitions. Its jobs have no records yet.
func firstDue(partitions []*QueuePartition, skip, most int) (jobs []Job) {
	type dueRun struct {
		*queuewire.Run
		partition int32
	}
	var runs []dueRun
	for _, p := range partitions {
		for i := range p.runs {
			runs = append(runs, dueRun{&p.runs[i], p.Partition})
		}
	}
	slices.SortStableFunc(runs, func(x, y dueRun) int { return x.Until.Compare(y.Until) })
	for _, run := range runs {
		for offset := run.First + int64(skip); offset <= run.Last && len(jobs) < most; offset++ {
			jobs = append(jobs, Job{Partition: run.partition, Offset: offset, Deliveries: run.Deliveries, Until: run.Until})
		}
		skip = int(max(0, int64(skip)-(run.Last-run.First+1)))
	}
	return jobs
}

// readRecords gives the jobs their records, and leaves out those whose records are gone.
func (page *JobPage) readRecords(ctx context.Context, c *Client, topic string) error {
	scan := Scan{Topic: topic, From: Position{Kind: AtBeginning}, Uncommitted: true, Spans: []OffsetSpan{}}
	for _, j := range page.Jobs {
		scan.Spans = append(scan.Spans, OffsetSpan{j.Partition, j.Offset, j.Offset})
	}
	records := map[OffsetSpan]*kgo.Record{}
	err := EachRecord(ctx, c, scan, func(r *kgo.Record) error {
		records[OffsetSpan{r.Partition, r.Offset, r.Offset}] = r
		return nil
	})
	if err != nil {
		return err
	}
	for i, span := range scan.Spans {
		page.Jobs[i].Record = records[span]
	}
	page.Jobs = slices.DeleteFunc(page.Jobs, func(j Job) bool { return j.Record == nil })
	page.TopicID, err = TopicIDs(ctx, c, topic)
	return err
}
