package jobs

import (
	"context"
	"fmt"
	"sort"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

var errRetryingUnknown = queuewire.Fail(kerr.PolicyViolation, "", "some brokers do not report retrying jobs; upgrade all nodes to Fanfold 0.7 or later")

// failedRuns supplies the errors of unfinished jobs to a scan of their topic. Errors are part of a queue's state, not
// of its records. It keeps one response for each partition, which usually covers all failed jobs.
type failedRuns struct {
	n       Node
	queue   Queue
	windows map[int32]*failedWindow
	// problems holds an error for each partition whose failed jobs could not be listed.
	problems []error
}

// failedWindow holds all failed runs in a range of offsets.
type failedWindow struct {
	offsetRange
	runs []queuewire.Run
	// oldest is the offset of the partition's first failed job. The long history before it needs no requests.
	oldest int64
}

// at returns the run of a failed job, or the zero Run.
func (f *failedRuns) at(ctx context.Context, partition int32, offset int64) (none queuewire.Run) {
	w := f.windows[partition]
	if w == nil {
		w = &failedWindow{}
		f.windows[partition] = w
		f.load(ctx, w, partition, 0)
		if len(w.runs) > 0 {
			w.oldest = w.runs[0].First
		}
	}
	if offset < w.oldest {
		return none
	}
	if offset < w.From || offset >= w.To {
		// A run has at least one offset, so the response covers this whole block, in whichever direction it is read.
		f.load(ctx, w, partition, offset-offset%runsPerRequest)
	}
	i := sort.Search(len(w.runs), func(i int) bool { return w.runs[i].Last >= offset })
	if i == len(w.runs) || w.runs[i].First > offset {
		return none
	}
	return w.runs[i]
}

// load moves a window to an offset. After a failure, the window is empty and covers the whole partition.
func (f *failedRuns) load(ctx context.Context, w *failedWindow, partition int32, from int64) {
	runs, err := f.n.Runs(ctx, f.queue, queuewire.RunsOf{Partition: partition, From: from, Most: runsPerRequest, Listing: queuewire.OnlyFailed})
	if err != nil {
		f.problems = append(f.problems, fmt.Errorf("the errors of the jobs in partition %d: %w", partition, err))
		from = 0
	}
	w.runs = runs
	w.offsetRange = offsetRange{from, unbounded}
	if len(runs) == runsPerRequest {
		w.To = runs[len(runs)-1].Last + 1
	}
}
