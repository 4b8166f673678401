package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// QueuedRecord is a job in the JSON of a peek.
type QueuedRecord struct {
	Name queuewire.JobName `json:"job"`

	State      string `json:"state"`              // ready, locked, delayed, blocked or dead
	Retrying   bool   `json:"retrying,omitempty"` // it is delayed, and waits for a retry
	Deliveries int16  `json:"deliveries"`
	Until      *int64 `json:"until,omitempty"`      // when a lock or a delay ends, in ms since 1970
	Member     string `json:"member_id,omitempty"`  // who has it
	Worker     string `json:"worker,omitempty"`     // the same for people
	Reason     string `json:"reason,omitempty"`     // what it waits for, or else its last error
	DeadTopic  string `json:"dead_topic,omitempty"` // where its dead letter is
	DeadPart   *int32 `json:"dead_partition,omitempty"`
	DeadOffset *int64 `json:"dead_offset,omitempty"`
	Record            // where it is in the queue's topic, and what it says
}

// QueuedRecordsOf returns the jobs of a peek as JSON has them.
func QueuedRecordsOf(all []queuewire.Job) []QueuedRecord {
	records := make([]QueuedRecord, len(all))
	for i := range all {
		j, r := &all[i], &records[i]
		*r = QueuedRecord{
			Name: j.Name, State: j.State.String(), Deliveries: j.Deliveries, Member: j.Member, Worker: j.Worker,
			Reason: cmp.Or(j.WaitsFor, j.Failure), Record: recordOfJob(j), Retrying: j.Retrying,
		}
		if j.UntilMillis != 0 {
			r.Until = &j.UntilMillis
		}
		if l := j.DeadLetter; l != nil {
			r.DeadTopic, r.DeadPart, r.DeadOffset = l.Topic, &l.Partition, &l.Offset
		}
	}
	return records
}

// DeadState is that of a record which is among the dead letters.
const DeadState = "dead"

// PeekRecords is jobs.Peek with this client.
func PeekRecords(ctx context.Context, c *Client, q Queue, states []string, most int) (_ []QueuedRecord, notes []string, _ error) {
	all, notes, err := jobs.Peek(ctx, c.PeekJobs, q, states, most)
	return QueuedRecordsOf(all), notes, err
}

// PeekJobs is a jobs.Pager.
func (c *Client) PeekJobs(ctx context.Context, ask queuewire.PeekJobs) (page queuewire.Peeked, err error) {
	a, err := c.callAboutMany(ctx, queuewire.Call{Peek: &ask}, len(ask.After))
	if err == nil && a == nil {
		page, err = jobs.PagesOf(c.Cluster())(ctx, ask)
	} else if a != nil {
		page = a.Peeked
	}
	return page, withRemedy(ask.Queue, err)
}

// ChangeJobs is a jobs.Stepper. The end of ctx does not interrupt a broker's step, so that the counts are right.
func (c *Client) ChangeJobs(ctx context.Context, ask queuewire.ChangeJobs) (changed queuewire.ChangedJobs, _ error) {
	calling, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*c.Timeout())
	defer cancel()
	a, err := c.callAboutMany(calling, queuewire.Call{Change: &ask}, len(ask.At.After))
	if err == nil && a == nil {
		changed, err = jobs.StepsOf(c.Cluster(), c.Timeout())(ctx, ask)
	} else if a != nil {
		changed = a.Changed
	}
	return changed, withRemedy(ask.Queue, err)
}

// maxCursorPartitions is for how many partitions a cursor surely fits into a call.
const maxCursorPartitions = 1000

// callAboutMany sends a call about many jobs. Both results are nil if the client has to do the work itself: with Apache
// Kafka, for a group name over 255 bytes, and for a cursor that is too large. With a failure, it also returns the answer.
func (c *Client) callAboutMany(ctx context.Context, call queuewire.Call, partitions int) (*queuewire.Answer, error) {
	if partitions > maxCursorPartitions {
		return nil, nil
	}
	if call.Change != nil && c.options.Calls == nil && len(c.DiscoveredBrokers()) == 0 { // a long change must outlive its first broker
		_, _ = (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, c.Client) // the call has its own error
	}
	switch a, _, err := c.send(ctx, call); {
	case err != nil:
		return nil, err
	case a == nil:
		return nil, nil
	case a.Failure != nil:
		return a, a.Failure
	default:
		return a, nil
	}
}

// withRemedy is explainFailure for an error that may be a failure of package jobs or of a broker.
func withRemedy(q Queue, err error) error {
	if f, ok := err.(*queuewire.Failure); ok { // a wrapped one is explained already
		return explainFailure(q, f)
	}
	return err
}

// DueAt returns from when a worker can get a job. ok is false if the job is finished or a worker has
// it, or if it waits for another job.
func DueAt(ctx context.Context, c *Client, q Queue, partition int32, offset int64) (at time.Time, ok bool, err error) {
	runs, err := c.Cluster().Runs(ctx, q, queuewire.RunsOf{Partition: partition, From: offset, Most: 1})
	if len(runs) == 0 || runs[0].First != offset {
		return at, false, err
	}
	return runs[0].Until, runs[0].State == queuewire.Ready || runs[0].State == queuewire.Delayed, nil
}

// RecordPage is some records of a partition.
type RecordPage struct {
	Records []Record `json:"messages"`
	Next    int64    `json:"next_offset"` // where to go on
	Start   int64    `json:"start_offset"`
	End     int64    `json:"end_offset"` // behind the last record that can be read now
}

// ReadRecords reads at most so many committed records of a partition from an offset on, with one
// fetch. A negative offset means the oldest record.
func ReadRecords(ctx context.Context, c *Client, topic string, partition int32, offset int64, most int) (*RecordPage, error) {
	log, err := jobs.LogOf(ctx, c.Cluster(), topic, jobs.Want{}, partition)
	if err != nil {
		return nil, err
	}
	if offset < 0 {
		starts, err := c.Admin.ListStartOffsets(ctx, topic)
		start := starts[topic][partition]
		if err = cmp.Or(err, start.Err); err != nil {
			return nil, c.Explain(ctx, "list offsets of "+topic, err)
		}
		offset = start.Offset
	}
	fetched, err := c.Cluster().Read(ctx, jobs.Fetch{Log: log, Partition: partition, Offset: offset, Bytes: jobs.ReadBytes, Committed: true})
	if err != nil {
		return nil, err
	}
	page := &RecordPage{Records: []Record{}, Next: max(fetched.Next, offset), Start: fetched.Start, End: fetched.Stable}
	for _, r := range fetched.Records {
		if len(page.Records) == most {
			page.Next = r.Offset
			break
		}
		if !r.Attrs.IsControl() {
			page.Records = append(page.Records, RecordOf(r))
		}
	}
	return page, nil
}
