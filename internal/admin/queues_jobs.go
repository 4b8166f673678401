package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// Jobs selects jobs of a queue that are in one state. The offsets in it are those of the queue's topic.
// For dead jobs they are those of the dead-letter topic.
type Jobs struct {
	Queue  Queue
	State  string          // ready, locked, delayed, blocked or dead
	Filter *Filter         // nil: all
	Match  func(*Job) bool // nil: all
	Only   []OffsetSpan    // single offsets; nil: all
	Ends   Cursor          // for each partition, the offset from which jobs are left out; nil: its end now
	// DeadIn is the queue in which to look for dead jobs, if AMQP routes them. It is ignored otherwise.
	DeadIn string
	// TopicID is that of the page which has shown the offsets. Empty: they are of the topic as it is now.
	TopicID string
}

// A Job is a record of a queue, with what it is doing there.
type Job struct {
	// Record is the dead letter if the job is dead, without the headers that say so.
	Record     *kgo.Record
	Deliveries int16
	Until      time.Time // when a lock or a delay ends
	Member     string    // who has locked it
	Reason     string    // why it is dead, or what it waits for
	// Partition and Offset are its place in the queue's topic.
	Partition int32
	Offset    int64

	worker string // as Run.Worker
	letter deadLetter
	locked bool // the job, or its dead letter
}

// Worker returns who has locked the job.
func (j *Job) Worker() string {
	if j.worker != "" {
		return j.worker
	}
	if strings.HasPrefix(j.Member, queuewire.LeasePrefix) {
		return "a worker over HTTP, SQS or AMQP"
	}
	return j.Member
}

// DeadOf returns the queue in which the job has failed, if it is the dead letter of another queue.
func (j *Job) DeadOf() (q Queue, ok bool) {
	for _, h := range j.Record.Headers {
		switch h.Key {
		case queuewire.DeadTopic:
			q.Topic = string(h.Value)
		case queuewire.DeadGroup:
			q.Group = string(h.Value)
		}
	}
	return q, q.Topic != "" && q.Group != ""
}

// A JobPage is one page of jobs. Its Records are not set.
type JobPage struct {
	ScanPage
	Jobs []Job
	Ends Cursor // what Jobs.Ends must be to leave out jobs that come later
}

// maxScannedRuns is how many runs of a partition one page looks through.
const maxScannedRuns = 20_000

// Scan returns one page of the jobs, and takes none. It uses Cursor, Backward, Most and Within of scan.
func (j Jobs) Scan(ctx context.Context, c *Client, scan Scan) (*JobPage, error) {
	return j.scan(ctx, c, scan, true)
}

// scan is Scan. Without countBefore, it does not look at the jobs before the cursor.
func (j Jobs) scan(ctx context.Context, c *Client, scan Scan, countBefore bool) (*JobPage, error) {
	holder, partitions, err := j.holder(ctx, c)
	if err != nil {
		return nil, err
	}
	if j.Ends == nil {
		if j.Ends, err = Ends(ctx, c, holder.Topic); err != nil {
			return nil, err
		}
	}
	scan.From = Position{Kind: AtBeginning}
	scan.Topic, scan.Uncommitted, scan.Most, scan.Spans = holder.Topic, true, cmp.Or(scan.Most, 50), []OffsetSpan{}
	found := jobRuns{Jobs: j, scan: &scan, countBefore: countBefore, runs: map[int32][]queuewire.Run{}}
	var problems []error
	for _, p := range partitions {
		if p.Note != "" {
			problems = append(problems, fmt.Errorf("partition %d: %s", p.Partition, p.Note))
		} else if err := found.gather(ctx, c, holder, p); err != nil {
			return nil, err
		}
	}
	scan.Match = func(r *kgo.Record) bool {
		job, ok := found.jobOf(r)
		return ok && (j.Filter == nil || j.Filter.Match(ctx, job.Record, job.Reason)) && (j.Match == nil || j.Match(&job))
	}
	records, err := ScanRecords(ctx, c, scan)
	if err != nil {
		return nil, err
	}
	if j.TopicID != "" && j.TopicID != records.TopicID {
		return nil, errOtherTopic
	}
	page := &JobPage{ScanPage: *records, Ends: j.Ends}
	page.Records, page.Problems = nil, append(problems, page.Problems...)
	page.Before, page.After = page.Before+found.before, page.After+found.after
	page.Stopped = page.Stopped || found.cut && len(records.Records) < scan.Most
	for _, r := range records.Records {
		job, _ := found.jobOf(r)
		page.Jobs = append(page.Jobs, job)
	}
	return page, nil
}

// Ends returns the end of each partition of a topic. One that does not answer has the end 0.
func Ends(ctx context.Context, c *Client, topic string) (Cursor, error) {
	listed, err := c.Admin.ListEndOffsets(ctx, topic)
	if len(listed[topic]) == 0 {
		return nil, cmp.Or(Denied(err, "describe topic "+topic), c.Explain(ctx, "list offsets of "+topic, cmp.Or(err, ErrNoSuchTopic)))
	}
	var ends Cursor
	for p := range listed[topic] {
		if end := offsetOf(listed, topic, p); end != nil {
			ends = append(ends, make(Cursor, max(0, int(p)+1-len(ends)))...)
			ends[p] = *end
		}
	}
	return append(Cursor{}, ends...), nil
}

// at returns the offset of a partition, or 0 if there is none.
func (c Cursor) at(partition int32) int64 {
	if int(partition) < len(c) {
		return c[partition]
	}
	return 0
}

// holder returns the queue that has the records, with its partitions. Dead letters are in a queue of their own.
func (j Jobs) holder(ctx context.Context, c *Client) (Queue, []QueuePartition, error) {
	partitions, err := findQueue(ctx, c, j.Queue, true)
	if err != nil || j.State != DeadState {
		return j.Queue, partitions, err
	}
	configs, err := queueConfigs(ctx, c, j.Queue)
	if err != nil {
		return Queue{}, nil, err
	}
	name := configs.deadTopic()
	if configs.router() != "" && j.DeadIn != "" {
		holder := Queue{Topic: j.DeadIn, Group: j.DeadIn}
		partitions, err = findQueue(ctx, c, holder, true)
		return holder, partitions, err
	} else if name == "" {
		return Queue{}, nil, withCode(kerr.PolicyViolation, fmt.Errorf("%s keeps no dead letters", j.Queue))
	}
	_, partitions, err = deadPartitions(ctx, c, name, true)
	return Queue{Topic: name, Group: name}, partitions, err
}

// deadQueue returns the queue that has the dead letters, and knows which of them are finished.
func (j Jobs) deadQueue(ctx context.Context, c *Client) (Queue, error) {
	if j.DeadIn == "" {
		return deadQueue(ctx, c, j.Queue, "")
	}
	holder, _, err := j.holder(ctx, c)
	return holder, err
}

// jobRuns collects the runs that a page of a scan may need.
type jobRuns struct {
	Jobs
	scan        *Scan
	countBefore bool

	runs          map[int32][]queuewire.Run // by partition, ascending
	before, after int64                     // offsets that were left out of the scan; after is at least that many
	cut           bool                      // the scan ends before the last run in its direction
}

// gather adds the runs of one partition to the scan.
func (f *jobRuns) gather(ctx context.Context, c *Client, holder Queue, p QueuePartition) error {
	if p.Start < 0 {
		return nil // the group has not begun with it
	}
	from, end := f.scan.Cursor.at(p.Partition), f.Ends.at(p.Partition)
	if !f.countBefore {
		p.Start = max(p.Start, from)
	}
	var only []OffsetSpan
	if f.Only != nil {
		only = slices.DeleteFunc(slices.Clone(f.Only), func(s OffsetSpan) bool { return s.Partition != p.Partition })
		if len(only) == 0 {
			return nil
		}
		slices.SortFunc(only, func(x, y OffsetSpan) int { return cmp.Compare(x.First, y.First) })
		only = slices.Compact(only)
		p.Start, end = max(p.Start, only[0].First), min(end, only[len(only)-1].First+1)
	}
	// If every record is a job that matches, one more than a page of them is enough.
	all := f.State != DeadState && f.Match == nil && (f.Filter == nil || len(f.Filter.terms) == 0)
	var runs []queuewire.Run
	var ahead int64
	err := eachRun(ctx, c, holder, p, func(run queuewire.Run) (goOn bool, _ error) {
		run.Last = min(run.Last, end-1)
		switch size := run.Last - run.First + 1; {
		case size <= 0:
			return false, nil
		case f.State != DeadState && run.State.String() != f.State:
		case only != nil:
			for _, s := range only {
				if one := run; run.First <= s.First && s.First <= run.Last {
					one.First, one.Last = s.First, s.First
					runs = append(runs, one)
				}
			}
		case run.Last < from && !f.scan.Backward:
			f.before += size
		case run.First >= from && (f.scan.Backward && ahead > 0 || all && ahead > int64(f.scan.Most) || len(runs) >= maxScannedRuns && !f.scan.Backward):
			f.after, f.cut = f.after+size, f.cut || !f.scan.Backward
			return false, nil
		default:
			runs, ahead = append(runs, run), ahead+max(0, run.Last+1-max(run.First, from))
			if len(runs) > 2*maxScannedRuns { // backward, the runs nearest to the cursor count
				for _, dropped := range runs[:maxScannedRuns] {
					f.before += dropped.Last - dropped.First + 1
				}
				runs, f.cut = slices.Delete(runs, 0, maxScannedRuns), true
			}
		}
		return true, nil
	})
	f.runs[p.Partition] = runs
	for _, run := range runs {
		f.scan.Spans = append(f.scan.Spans, OffsetSpan{p.Partition, run.First, run.Last})
	}
	return err
}

// jobOf returns the job of a record that is in one of the runs. ok is false for a dead letter of another queue.
func (f *jobRuns) jobOf(r *kgo.Record) (job Job, ok bool) {
	runs := f.runs[r.Partition]
	run := runs[sort.Search(len(runs), func(i int) bool { return runs[i].Last >= r.Offset })]
	job = Job{
		Record: r, Deliveries: run.Deliveries, Until: run.Until, Member: run.Member, Reason: run.Reason,
		Partition: r.Partition, Offset: r.Offset, worker: run.Worker, locked: run.State == queuewire.Locked,
	}
	if f.State != DeadState {
		return job, true
	}
	l, ok := deadLetterOf(r, f.Queue)
	if !ok {
		return job, false
	}
	own := *r
	own.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return isDeadLetterHeader(h.Key) })
	return Job{Record: &own, Deliveries: l.deliveries, Reason: l.why(), Partition: l.partition, Offset: l.offset, letter: l, locked: job.locked}, true
}

// Each gives got all of the jobs, some at a time and maybe none. It leaves out those that come meanwhile.
func (j Jobs) Each(ctx context.Context, c *Client, got func([]Job) error) error {
	for scan := (Scan{Most: 2000, Cursor: Cursor{}}); ; {
		page, err := j.scan(ctx, c, scan, false)
		if err != nil {
			return err
		}
		if err := got(page.Jobs); err != nil {
			return err
		}
		// The cursor stands still if only offsets are left that retention has removed.
		if page.After == 0 || len(page.Problems) > 0 || slices.Equal(scan.Cursor, page.Newer) {
			return errors.Join(page.Problems...)
		}
		j.Ends, j.TopicID, scan.Cursor = page.Ends, page.TopicID, page.Newer
	}
}

var errTimeOver = errors.New("the time is over")

// Count counts the jobs for some time. If that is too short, complete is false, and there are more.
func (j Jobs) Count(ctx context.Context, c *Client, within time.Duration) (n int64, complete bool, err error) {
	deadline := time.Now().Add(within)
	err = j.Each(ctx, c, func(jobs []Job) error {
		if n += int64(len(jobs)); time.Now().After(deadline) {
			return errTimeOver
		}
		return nil
	})
	if errors.Is(err, errTimeOver) {
		return n, false, nil
	}
	return n, true, err
}

// ChangedJobs says what became of selected jobs.
type ChangedJobs struct {
	Done   int64
	Locked int64 // a worker has them, or their dead letters; they stay
	Gone   int64 // dead letters that stay, because the queue's topic does not have their records any more
}

// change calls do with the jobs that nobody has locked, at most step at a time.
func (j Jobs) change(ctx context.Context, c *Client, step int, progress func(done int64), do func([]Job, *ChangedJobs) error) (changed ChangedJobs, err error) {
	err = j.Each(ctx, c, func(jobs []Job) error {
		free := slices.DeleteFunc(jobs, func(job Job) bool { return job.locked })
		changed.Locked += int64(len(jobs) - len(free))
		for some := range slices.Chunk(free, step) {
			if ctx.Err() != nil {
				return ErrInterrupted
			}
			if err := do(some, &changed); err != nil {
				return err
			}
			progress(changed.Done + changed.Locked + changed.Gone)
		}
		return nil
	})
	return changed, err
}

// Delete gives up the jobs. They become no dead letters, and their records stay in the topic for other groups.
func (j Jobs) Delete(ctx context.Context, c *Client, progress func(done int64)) (ChangedJobs, error) {
	holder := j.Queue
	if j.State == DeadState {
		var err error
		if holder, err = j.deadQueue(ctx, c); err != nil {
			return ChangedJobs{}, err
		}
	}
	return j.change(ctx, c, 5*redriveStep, progress, func(jobs []Job, changed *ChangedJobs) error {
		// A step is not interrupted, so that the count is right.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Timeout())
		defer cancel()
		slices.SortStableFunc(jobs, func(x, y Job) int { return cmp.Compare(x.Record.Partition, y.Record.Partition) })
		var spans []OffsetSpan
		for i := range jobs {
			spans = withOffset(spans, jobs[i].Record.Partition, jobs[i].Record.Offset)
		}
		if failures, err := ChangeRecords(ctx, c, holder, spans, queuewire.GiveUp); err != nil || len(failures) > 0 {
			return errors.Join(err, errors.Join(failures...))
		}
		changed.Done += int64(len(jobs))
		return nil
	})
}

// withOffset adds an offset to the last span, or else adds a span.
func withOffset(spans []OffsetSpan, partition int32, offset int64) []OffsetSpan {
	if last := len(spans) - 1; last >= 0 && spans[last].Partition == partition && spans[last].Last == offset-1 {
		spans[last].Last++
		return spans
	}
	return append(spans, OffsetSpan{partition, offset, offset})
}

// Redrive gives dead jobs back to their queue, in the same way as a [Redrive] with that Republish.
func (j Jobs) Redrive(ctx context.Context, c *Client, republish bool, progress func(done int64)) (ChangedJobs, error) {
	if j.State != DeadState {
		return ChangedJobs{}, withCode(kerr.InvalidRequest, errors.New("only dead jobs can be redriven"))
	}
	deadLetters, err := j.deadQueue(ctx, c)
	if err != nil {
		return ChangedJobs{}, err
	}
	d, err := beginRedrive(ctx, c, j.Queue, deadLetters, republish)
	if err != nil {
		return ChangedJobs{}, err
	}
	defer d.close()
	return j.change(ctx, c, redriveStep, progress, func(jobs []Job, changed *ChangedJobs) error {
		step := make([]deadLetter, len(jobs))
		for i := range jobs {
			step[i] = jobs[i].letter
		}
		back, gone, err := d.redrive(ctx, step)
		changed.Done, changed.Gone = changed.Done+int64(back), changed.Gone+int64(gone)
		return err
	})
}
