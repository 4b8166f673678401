package jobs

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sort"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// findOldest asks which offsets are in the wanted states, and then scans only these.
func findOldest(ctx context.Context, c Cluster, q *Query) (*Page, error) {
	source, err := q.source(ctx, c)
	if err != nil {
		return nil, err
	}
	log := source.Log
	if q.TopicID != "" && q.TopicID != log.IDText() {
		return nil, ErrOtherTopic
	}
	if q.Ends == nil {
		q.Ends = log.Ends()
	}
	f := pageRuns{Query: q, runs: map[int32][]queuewire.Run{}}
	if err := f.gatherAll(ctx, c, source); err != nil {
		return nil, err
	}
	scan := q.scan(log.Topic)
	scan.Spans = []Span{}
	for partition, runs := range f.runs {
		for _, run := range runs {
			scan.Spans = append(scan.Spans, Span{partition, run.First, run.Last})
		}
	}
	shortened := false
	scan.Match = func(r *kgo.Record) bool {
		job, ok := f.jobOf(r)
		if !ok {
			return false
		}
		selected, unsure := q.matches(ctx, &job)
		shortened = shortened || unsure
		return selected
	}
	scanned, err := scan.page(ctx, c, log)
	if err != nil {
		return nil, err
	}
	page := &Page{ScanPage: *scanned, Ends: q.Ends, Shortened: shortened, from: q.Cursor, priority: f.priority}
	page.Records = nil
	page.Before += f.before
	page.After += f.after
	page.Stopped = page.Stopped || f.truncated && len(scanned.Records) < q.Most
	for _, r := range scanned.Records {
		job, _ := f.jobOf(r)
		page.Jobs = append(page.Jobs, job)
	}
	return page, nil
}

// maxScannedRuns is how many runs of a partition one page looks through.
const maxScannedRuns = 20_000

// pageRuns collects the runs that a page may need.
type pageRuns struct {
	*Query
	// runs holds the runs of each partition, in offset order.
	runs map[int32][]queuewire.Run
	// before and after count the offsets excluded on either side of the scan. after is a lower bound.
	before, after int64
	// truncated is true if further runs exist in the direction of the scan.
	truncated bool
	priority  uint8
}

func (f *pageRuns) gatherAll(ctx context.Context, c Cluster, source *Facts) error {
	log := source.Log
	// Without a holder, no dead letter is finished.
	if source.Group == "" {
		for number, p := range log.Partitions {
			if g := f.forPartition(int32(number), p.Start); g != nil {
				g.add(queuewire.Run{First: g.start, Last: p.End - 1})
			}
		}
		return nil
	}
	for i := range source.Partitions {
		p := &source.Partitions[i]
		v, err := ViewOf(p)
		switch {
		case err != nil:
			return err
		case p.Failure != nil && log.Has(p.Partition):
			log.Partitions[p.Partition].Err = partitionError(p)
		case p.Failure != nil || p.Start < 0: // the partition has failed, or the group has not started reading it
		case v == nil:
			return errors.New("cannot list jobs: these brokers do not report record states (Fanfold 0.5 or later is required)")
		case v.RetryingUnknown && f.onlyRetrying():
			return errRetryingUnknown
		default:
			f.priority = max(f.priority, v.Priority)
			if g := f.forPartition(p.Partition, p.Start); g != nil {
				if err := g.gather(ctx, c, source.Queue, f.wanted(&v.Counts)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// wanted returns an upper bound on a partition's jobs in the selected states, given its counts.
func (f *pageRuns) wanted(n *queuewire.Counts) (sum int64) {
	if len(f.States) == 0 {
		return math.MaxInt64
	}
	for state, jobs := range map[queuewire.State]int64{
		queuewire.Ready: n.Ready, queuewire.Locked: n.Locked, queuewire.Delayed: n.Delayed, queuewire.Blocked: n.Blocked, queuewire.Dead: n.Dead,
	} {
		if f.wants(state) {
			sum += jobs
		}
	}
	if slices.Contains(f.States, queuewire.Retrying) && !f.wants(queuewire.Delayed) {
		sum += n.Retrying
	}
	return sum
}

// partitionRuns collects the runs of one partition for a pageRuns.
type partitionRuns struct {
	*pageRuns
	partition int32
	// start and end bound the offsets to examine.
	start, end int64
	// from is the cursor's offset in this partition.
	from int64
	// only holds this partition's part of Selection.Only, in offset order.
	only []Span
	// ahead counts the collected offsets at or after the cursor.
	ahead int64
}

// forPartition returns the run collector for a partition, or nil if nothing there is selected. start is the partition's
// first unfinished offset.
func (f *pageRuns) forPartition(partition int32, start int64) *partitionRuns {
	g := &partitionRuns{pageRuns: f, partition: partition, start: start, end: f.Ends.At(partition), from: f.Cursor.At(partition)}
	if !f.CountBefore {
		g.start = max(g.start, g.from)
	}
	if f.Only != nil {
		g.only = slices.DeleteFunc(slices.Clone(f.Only), func(s Span) bool { return s.Partition != partition })
		if len(g.only) == 0 {
			return nil
		}
		slices.SortFunc(g.only, func(x, y Span) int { return cmp.Compare(x.First, y.First) })
		g.only = slices.Compact(g.only)
		g.start = max(g.start, g.only[0].First)
		g.end = min(g.end, g.only[len(g.only)-1].First+1)
	}
	if g.start >= g.end {
		return nil
	}
	return g
}

// gather requests runs until it has seen the expected number of jobs, given by left. Stopping early makes it cheap to
// find a few locked jobs among many delayed ones.
func (g *partitionRuns) gather(ctx context.Context, c Cluster, q Queue, left int64) error {
	if left == 0 {
		return nil
	}
	runs := 0
	of := queuewire.RunsOf{Partition: g.partition, From: g.start, Listing: queuewire.WithErrors}
	if g.onlyRetrying() {
		of.Listing = queuewire.OnlyFailed
	}
	return eachListed(ctx, c, q, of, func(run queuewire.Run) (keepGoing bool) {
		if g.wantsJob(run.State, run.Retrying) {
			left -= run.Last - run.First + 1
		}
		runs++
		// A run may include offsets that are not jobs, so the count is inexact. Stop early only if that saves a
		// request.
		return g.add(run) && (left > 0 || runs%runsPerRequest != 0)
	})
}

// add takes the next run of the partition.
func (g *partitionRuns) add(run queuewire.Run) (keepGoing bool) {
	runs := g.runs[g.partition]
	run.Last = min(run.Last, g.end-1)
	switch size := run.Last - run.First + 1; {
	case size <= 0:
		return false
	case !g.wantsJob(run.State, run.Retrying):
	case g.only != nil:
		for _, s := range g.only {
			if one := run; run.First <= s.First && s.First <= run.Last {
				one.First, one.Last = s.First, s.First
				runs = append(runs, one)
			}
		}
	case run.Last < g.from && !g.Backward:
		g.before += size
	case run.First >= g.from && g.hasEnough(len(runs)):
		g.after += size
		g.truncated = g.truncated || !g.Backward
		return false
	default:
		runs = append(runs, run)
		g.ahead += max(0, run.Last+1-max(run.First, g.from))
		if len(runs) > 2*maxScannedRuns { // a backward scan needs only the runs nearest to the cursor
			for _, dropped := range runs[:maxScannedRuns] {
				g.before += dropped.Last - dropped.First + 1
			}
			runs, g.truncated = slices.Delete(runs, 0, maxScannedRuns), true
		}
	}
	g.runs[g.partition] = runs
	return true
}

// hasEnough reports whether the page needs no further run behind the cursor.
func (g *partitionRuns) hasEnough(runs int) bool {
	if g.Backward {
		return g.ahead > 0
	}
	// If every record is a job that matches, one more than a page of them is enough.
	return runs >= cmp.Or(g.maxRuns, maxScannedRuns) || !g.readsRecords() && g.ahead > int64(g.Most)
}

// jobOf returns the job of a record that is in one of the runs. ok is false for a dead letter of another queue.
func (f *pageRuns) jobOf(r *kgo.Record) (_ Job, ok bool) {
	runs := f.runs[r.Partition]
	run := &runs[sort.Search(len(runs), func(i int) bool { return runs[i].Last >= r.Offset })]
	if !f.Dead {
		return jobIn(f.Queue, r, run), true
	}
	l, ok := LetterOf(r)
	if f.Queue != (Queue{}) && (!ok || l.Queue != f.Queue) {
		return Job{}, false
	}
	job := l.Job()
	job.locked = run.State == queuewire.Locked
	return job, true
}
