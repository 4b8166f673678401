package jobs

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// findNewest scans the queue's topic backward, and then asks for the states of the records that match. A job
// whose dead letter is written counts as finished.
func findNewest(ctx context.Context, n Node, q *Query) (*Page, error) {
	scan := q.scan(q.Queue.Topic)
	scan.From, scan.Backward = queuewire.Position{Kind: queuewire.AtEnd}, true
	needsErrors := q.Filter.readsErrors() || q.onlyRetrying()
	failed := failedRuns{n: n, queue: q.Queue, windows: map[int32]*failedWindow{}}
	shortened := false
	scan.Match = func(r *kgo.Record) bool {
		job := Job{Name: nameOf(r), Record: r}
		if needsErrors {
			run := failed.at(ctx, r.Partition, r.Offset)
			if q.onlyRetrying() && !run.Retrying {
				return false
			}
			job.Failure = run.Failure
			job.detail = run.Detail
		}
		selected, unsure := q.matches(ctx, &job)
		shortened = shortened || unsure
		return selected
	}
	scanned, err := ScanRecords(ctx, n, scan)
	if err != nil {
		return nil, err
	}
	page := &Page{ScanPage: *scanned, Jobs: make([]Job, len(scanned.Records))}
	page.Records = nil
	page.Shortened = shortened
	page.Problems = append(page.Problems, failed.problems...)
	all := make([]*Job, len(page.Jobs))
	for i, r := range scanned.Records {
		page.Jobs[i] = Job{Name: nameOf(r), Record: r}
		all[i] = &page.Jobs[i]
	}
	if err := askStates(ctx, n, q.Queue, all); err != nil {
		return nil, err
	}
	page.Jobs = slices.DeleteFunc(page.Jobs, func(j Job) bool { return !q.wantsJob(j.State, j.Retrying) })
	return page, nil
}

// askStates gives jobs the states that their leaders know. The jobs of a partition are in descending order.
func askStates(ctx context.Context, n Node, q Queue, jobs []*Job) error {
	byPartition := map[int32][]*Job{}
	for _, j := range slices.Backward(jobs) { // the leader reads ascending offsets faster
		byPartition[j.Name.Partition] = append(byPartition[j.Name.Partition], j)
	}
	for partition, some := range byPartition {
		offsets := make([]int64, len(some))
		for i, j := range some {
			offsets[i] = j.Name.Offset
		}
		states, err := n.States(ctx, q, partition, offsets...)
		if err != nil {
			return err
		}
		for i, j := range some {
			j.JobState = states[i]
			j.History = nil // a leader includes the history when asked about a single job
		}
	}
	return nil
}
