package jobs

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/results"
)

const (
	// completedPerPage is the most jobs on a CompletedPage.
	completedPerPage = 50
	previewRunes     = 200
)

// CompletedJob is a result in a list. It has a preview instead of the value, so that a page needs little memory.
type CompletedJob struct {
	Name queuewire.JobName
	queuewire.Result
	Preview string

	// stored is the offset of the result's record.
	stored int64
}

// CompletedPage is a page of a queue's results, newest first.
type CompletedPage struct {
	// KeepMillis is how long the queue keeps results, or 0.
	KeepMillis int64
	Jobs       []CompletedJob
	// Next selects the following page. It is nil on the last one.
	Next Cursor
	// Problems has an error for each partition that could not be read.
	Problems []error
}

// Completed lists the results before a cursor, or the newest ones if that is nil. It needs the permissions of a job lookup.
func Completed(ctx context.Context, n Node, q Queue, before Cursor) (*CompletedPage, error) {
	f, err := factsWithTopic(ctx, n, q, Want{Log: true, Rights: true})
	if err != nil {
		return nil, err
	}
	if f.Unreadable {
		return nil, Denied(kerr.TopicAuthorizationFailed, "read topic "+q.Topic)
	}
	page := &CompletedPage{KeepMillis: n.KeepResultsMillis(q)}
	topic := n.ResultsTopic(q)
	if page.KeepMillis == 0 || topic == "" {
		return page, nil
	}
	reader := resultReader{c: n.ForDeadLetters(), jobs: f.Log, keepMillis: page.KeepMillis}
	if reader.results, err = LogOf(ctx, reader.c, topic, Want{Details: queuewire.Details{Partial: true}, Offsets: true}); err != nil {
		return nil, err
	}
	ends := reader.results.Ends()
	newest := make([][]CompletedJob, len(ends))
	for p := range ends {
		if p < len(before) {
			ends[p] = min(ends[p], before[p])
		}
		if newest[p], err = reader.before(ctx, int32(p), ends[p]); err != nil {
			page.Problems = append(page.Problems, err)
		}
	}
	page.merge(newest, ends)
	return page, nil
}

// merge fills the page from each partition's results, which are newest first. It leaves out the earlier results of a job.
func (page *CompletedPage) merge(partitions [][]CompletedJob, ends Cursor) {
	for taken := 0; ; taken++ {
		newest := -1
		for p, left := range partitions {
			if len(left) > 0 && (newest < 0 || left[0].FinishedMillis > partitions[newest][0].FinishedMillis) {
				newest = p
			}
		}
		if newest < 0 {
			return
		}
		if taken == completedPerPage {
			page.Next = ends
			return
		}
		job := partitions[newest][0]
		partitions[newest] = partitions[newest][1:]
		ends[newest] = job.stored
		if !slices.ContainsFunc(page.Jobs, func(later CompletedJob) bool { return later.Name == job.Name }) {
			page.Jobs = append(page.Jobs, job)
		}
	}
}

// resultReader reads the results topic of a queue.
type resultReader struct {
	c             Cluster
	jobs, results *Log
	keepMillis    int64
}

// before returns the results below an offset, newest first. It reads one more than a page has, which shows whether there is a next page.
func (r *resultReader) before(ctx context.Context, partition int32, end int64) (found []CompletedJob, _ error) {
	extent := r.results.Partitions[partition]
	records := recordReader{c: r.c, log: r.results}
	for offset := max(extent.Start, end-completedPerPage-1); offset < end; offset++ {
		stored, err := records.at(ctx, partition, offset)
		if err != nil {
			return nil, err
		}
		if stored == nil || len(stored.Headers) == 0 || stored.Headers[0].Key != results.Header {
			continue
		}
		result := results.Parse(stored.Headers[0].Value, stored.Value)
		if result == nil || !result.Succeeded() || result.Expired(r.c.Now(), r.keepMillis) || result.Topic != r.jobs.Ancestry.PublishedTo(r.jobs.ID, partition, result.Offset) {
			continue
		}
		name := queuewire.JobName{Topic: r.jobs.Topic, Partition: partition, Offset: result.Offset}
		preview := fmt.Sprintf("%.*s", previewRunes, result.ValueText())
		result.Value = nil
		found = append(found, CompletedJob{Name: name, Result: result.Result, Preview: preview, stored: offset})
	}
	slices.Reverse(found)
	return found, extent.Err
}
