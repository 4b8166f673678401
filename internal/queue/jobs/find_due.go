package jobs

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// MaxDue limits the sum of skipped and returned jobs when listing by due time.
const MaxDue = queuewire.MostRuns

// parallelRunRequests is how many partitions one call asks at a time.
const parallelRunRequests = 64

// findDue returns a page of delayed jobs, ordered by due time. Ends is the only cursor that it sets on the page.
func findDue(ctx context.Context, c Cluster, q *Query) (*Page, error) {
	source, err := q.source(ctx, c)
	if err != nil {
		return nil, err
	}
	page := &Page{Ends: source.Log.Ends()}
	var delayed int64
	var asked []*dueRuns
	for i := range source.Partitions {
		p := &source.Partitions[i]
		switch v, err := ViewOf(p); {
		case err != nil:
			return nil, err
		case p.Failure != nil:
			page.Problems = append(page.Problems, partitionError(p))
		case v != nil && v.Delayed > 0:
			delayed += v.Delayed
			asked = append(asked, &dueRuns{partition: p.Partition})
		}
	}
	err = cmp.Or(wait.Each(asked, parallelRunRequests, func(p *dueRuns) (err error) {
		p.runs, err = c.Runs(ctx, q.Queue, queuewire.RunsOf{Partition: p.partition, Most: int32(q.Skip + q.Most), Due: true})
		return err
	})...)
	if err != nil {
		return nil, err
	}
	page.Jobs = firstDue(q, asked)
	page.TopicID = source.Log.IDText()
	page.Before = int64(q.Skip)
	page.Scanned = int64(len(page.Jobs))
	page.After = max(0, delayed-page.Before-page.Scanned)
	return page, page.readRecords(ctx, c, q.Queue.Topic)
}

type dueRuns struct {
	partition int32
	runs      []queuewire.Run
}

// firstDue merges the partitions' runs by due time. The records of the returned jobs have positions but no contents
// yet.
func firstDue(q *Query, partitions []*dueRuns) (jobs []Job) {
	type dueRun struct {
		*queuewire.Run
		partition int32
	}
	var runs []dueRun
	for _, p := range partitions {
		for i := range p.runs {
			runs = append(runs, dueRun{&p.runs[i], p.partition})
		}
	}
	slices.SortStableFunc(runs, func(x, y dueRun) int { return x.Until.Compare(y.Until) })
	skip := int64(q.Skip)
	for _, run := range runs {
		for offset := run.First + skip; offset <= run.Last && len(jobs) < q.Most; offset++ {
			jobs = append(jobs, jobIn(q.Queue, &kgo.Record{Topic: q.Queue.Topic, Partition: run.partition, Offset: offset}, run.Run))
		}
		skip = max(0, skip-(run.Last-run.First+1))
	}
	return jobs
}

// readRecords gives the jobs their records, and leaves out those whose records are gone.
func (p *Page) readRecords(ctx context.Context, c Cluster, topic string) error {
	scan := Scan{Topic: topic, Uncommitted: true, Spans: []Span{}}
	for i := range p.Jobs {
		name := p.Jobs[i].Name
		scan.Spans = append(scan.Spans, Span{name.Partition, name.Offset, name.Offset})
	}
	records := map[queuewire.JobName]*kgo.Record{}
	err := EachRecord(ctx, c, scan, func(r *kgo.Record) error {
		records[nameOf(r)] = r
		return nil
	})
	for i := range p.Jobs {
		p.Jobs[i].Record = records[p.Jobs[i].Name]
	}
	p.Jobs = slices.DeleteFunc(p.Jobs, func(j Job) bool { return j.Record == nil })
	return err
}
