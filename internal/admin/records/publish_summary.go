package records

import (
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A Summary is the result of a Publisher. `fanfold produce -o json` writes it, so the JSON names
// must not change.
type Summary struct {
	Topic            string          `json:"topic"`
	Job              string          `json:"job,omitempty"` // the name of a single record, or of the job that it duplicates
	Records          int64           `json:"records"`
	Bytes            int64           `json:"bytes"`
	Failed           int64           `json:"failed"`
	Files            *int            `json:"files,omitempty"`
	Skipped          []string        `json:"-"`            // paths in the tree that are no regular files
	Acknowledged     bool            `json:"acknowledged"` // false with AcksNone
	Seconds          float64         `json:"seconds"`
	RecordsPerSecond float64         `json:"records_per_second"`
	BytesPerSecond   float64         `json:"bytes_per_second"`
	Partitions       []SentPartition `json:"partitions"`
	Error            string          `json:"error,omitempty"`

	// These refer to the queue that has the topic's name. Records also counts the duplicates, because they are stored.
	Duplicate         bool        `json:"duplicate,omitempty"` // the single record is one
	Duplicates        int64       `json:"duplicates,omitempty"`
	DuplicateRecords  []Duplicate `json:"duplicate_records,omitempty"`  // the first listedDuplicates of them
	DuplicatesUnknown int64       `json:"duplicates_unknown,omitempty"` // records with an id that could not be checked
	ChecksDuplicates  bool        `json:"-"`                            // false with AcksNone, Apache Kafka and Fanfold 0.5
}

// SentPartition is what was acknowledged in one partition.
type SentPartition struct {
	Partition int32 `json:"partition"`
	Records   int64 `json:"records"`
	Bytes     int64 `json:"bytes"`
	First     int64 `json:"first_offset"` // −1 with AcksNone: brokers do not tell
	Last      int64 `json:"last_offset"`
}

// Summary counts what was sent. Call it after Run, with the error of Run.
func (p *Publisher) Summary(failure error) Summary {
	s := Summary{
		Topic: p.cfg.Topic, Records: p.Meter.records.Load(), Bytes: p.Meter.bytes.Load(),
		Acknowledged: p.cfg.Acks != AcksNone, Seconds: time.Since(p.Meter.started).Seconds(), Partitions: []SentPartition{},
	}
	s.Failed, _ = p.failures()
	s.RecordsPerSecond, s.BytesPerSecond = p.Meter.pace()
	if p.source.FromDisk() {
		s.Files, s.Skipped = &p.source.sent, p.source.skipped
	}
	if failure != nil {
		s.Error = failure.Error()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, partition := range slices.Sorted(maps.Keys(p.mu.partitions)) {
		s.Partitions = append(s.Partitions, *p.mu.partitions[partition])
	}
	if s.Acknowledged && s.Records == 1 && len(s.Partitions) == 1 {
		s.Job = queuewire.JobName{Topic: s.Topic, Partition: s.Partitions[0].Partition, Offset: s.Partitions[0].First}.String()
	}
	p.duplicates.report(&s)
	return s
}
