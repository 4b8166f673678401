package records

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// listedDuplicates is how many duplicates a Summary names.
const listedDuplicates = 100

// Duplicate is a record of which the queue makes no job.
type Duplicate struct {
	Record queuewire.JobName `json:"record"` // where it is stored
	Job    queuewire.JobName `json:"job"`    // the first job with its id
}

// duplicateCheck asks the brokers which of the acknowledged records are duplicates. It does so while further records
// are sent, because the input may last for longer than the queue remembers ids.
type duplicateCheck struct {
	topic   string
	finder  queuewire.DuplicateFinder
	pending chan queuewire.RecordPosition
	ended   chan struct{} // closed when run has returned
	added   atomic.Int64

	// run writes these. Others may read them after ended is closed.
	known      int64 // records for which the broker could tell
	duplicates int64
	listed     []Duplicate
	failure    error // the first
}

func newDuplicateCheck(topic string) *duplicateCheck {
	return &duplicateCheck{
		topic:   topic,
		pending: make(chan queuewire.RecordPosition, 4*queuewire.MaxDuplicateChecks),
		ended:   make(chan struct{}),
	}
}

// start begins to check records. finish checks those that are still pending, and waits for that.
func (d *duplicateCheck) start(ctx context.Context, to kmsg.Requestor) (finish func()) {
	finishing := make(chan struct{})
	go d.run(ctx, to, finishing)
	return func() {
		close(finishing)
		<-d.ended
	}
}

// add notes an acknowledged record that has an id. It waits if the checks lag behind, which slows the sending down.
func (d *duplicateCheck) add(record queuewire.RecordPosition) {
	d.added.Add(1)
	if record.Offset < 0 { // with AcksNone there is nothing to ask about
		return
	}
	select {
	case d.pending <- record:
	case <-d.ended:
	}
}

func (d *duplicateCheck) run(ctx context.Context, to kmsg.Requestor, finishing <-chan struct{}) {
	defer close(d.ended)
	for {
		var records []queuewire.RecordPosition
		select {
		case record := <-d.pending:
			records = append(records, record)
		case <-finishing:
		}
		for len(d.pending) > 0 && len(records) < queuewire.MaxDuplicateChecks {
			records = append(records, <-d.pending)
		}
		if len(records) == 0 {
			return
		}
		d.check(ctx, to, records)
	}
}

func (d *duplicateCheck) check(ctx context.Context, to kmsg.Requestor, records []queuewire.RecordPosition) {
	firsts, err := d.finder.Firsts(ctx, to, d.topic, records)
	if d.failure == nil {
		d.failure = err
	}
	for i, first := range firsts {
		if first == nil {
			continue
		}
		d.known++
		if *first == records[i] {
			continue
		}
		d.duplicates++
		if len(d.listed) < listedDuplicates {
			d.listed = append(d.listed, Duplicate{Record: records[i].In(d.topic), Job: first.In(d.topic)})
		}
	}
}

// report adds the results to a summary that has the name of its single record, if any.
func (d *duplicateCheck) report(s *Summary) {
	s.Duplicates = d.duplicates
	s.DuplicateRecords = d.listed
	s.DuplicatesUnknown = d.added.Load() - d.known
	s.ChecksDuplicates = s.Acknowledged && !errors.Is(d.failure, queuewire.ErrNoDuplicateCalls)
	if s.Job != "" && len(d.listed) == 1 {
		s.Job = d.listed[0].Job.String()
		s.Duplicate = true
	}
}
