package queuewire

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Produce response cannot say that a queue makes no job of a record. So a publisher asks in a call of its own, as
// soon as its records are acknowledged. Later the queue may have forgotten the first record with their id.

// RecordPosition is where a record is in its topic.
type RecordPosition struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
}

// In returns the name of the record's job.
func (p RecordPosition) In(topic string) JobName {
	return JobName{Topic: topic, Partition: p.Partition, Offset: p.Offset}
}

// FindDuplicates asks which records are duplicates in the queue that has the name of their topic. It needs only the
// permission to publish to the topic.
type FindDuplicates struct {
	Topic   string           `json:"topic"`
	Records []RecordPosition `json:"records"` // at most MaxDuplicateChecks
}

// MaxDuplicateChecks keeps a FindDuplicates within MaxCallBytes.
const MaxDuplicateChecks = 1000

// FoundDuplicates is the result of FindDuplicates.
type FoundDuplicates struct {
	// Disabled says that the queue does not deduplicate. Firsts is then empty.
	Disabled bool `json:"disabled,omitempty"`
	// Firsts has, for each record, the first record with its id. A record is a duplicate if that is another one.
	// An entry is nil if the broker cannot tell.
	Firsts []*RecordPosition `json:"firsts,omitempty"`
}

// HasID reports whether a record has a header by which a queue may find it to be a duplicate.
func HasID(headers []kgo.RecordHeader) bool {
	return slices.ContainsFunc(headers, func(h kgo.RecordHeader) bool { return h.Key == HeaderID || h.Key == HeaderEventID })
}

const (
	// duplicatesWithin limits one call. Its records are stored already, so a publisher should not wait for long.
	duplicatesWithin = 5 * time.Second
	// rememberTopicFor is how long a DuplicateFinder remembers that a topic needs no calls.
	rememberTopicFor = 5 * time.Second
	// pauseAfterFailure keeps a cluster in trouble from delaying every publish by duplicatesWithin.
	pauseAfterFailure = time.Second
)

// ErrNoDuplicateCalls says that the brokers do not report duplicates: they are Apache Kafka or Fanfold 0.5.
var ErrNoDuplicateCalls = errors.New("these brokers do not report duplicates (Fanfold 0.6 or later is required)")

// DuplicateFinder makes the FindDuplicates calls of a publisher, and avoids those whose result it knows. The zero
// value is ready, and several goroutines may use it.
type DuplicateFinder struct {
	mu struct {
		sync.Mutex
		skipped map[string]skippedTopic
	}
}

// skippedTopic is a topic about which a DuplicateFinder does not ask for a while.
type skippedTopic struct {
	until time.Time
	err   error // nil: its queue does not deduplicate
}

// Firsts returns FoundDuplicates.Firsts for any number of records that were just acknowledged. If the queue does not
// deduplicate, each record is its own first. The result has an entry for each record even if there is an error.
func (f *DuplicateFinder) Firsts(ctx context.Context, to kmsg.Requestor, topic string, records []RecordPosition) ([]*RecordPosition, error) {
	firsts := make([]*RecordPosition, len(records))
	for start := 0; start < len(records); start += MaxDuplicateChecks {
		part := records[start:min(start+MaxDuplicateChecks, len(records))]
		found, err := f.find(ctx, to, FindDuplicates{Topic: topic, Records: part})
		if err != nil {
			return firsts, err
		}
		if !found.Disabled {
			copy(firsts[start:start+len(part)], found.Firsts)
			continue
		}
		for i := range part {
			firsts[start+i] = &part[i]
		}
	}
	return firsts, nil
}

func (f *DuplicateFinder) find(ctx context.Context, to kmsg.Requestor, ask FindDuplicates) (FoundDuplicates, error) {
	f.mu.Lock()
	skipped := f.mu.skipped[ask.Topic]
	f.mu.Unlock()
	if time.Now().Before(skipped.until) {
		return FoundDuplicates{Disabled: skipped.err == nil}, skipped.err
	}
	found, err := ask.send(ctx, to)
	switch {
	case found.Disabled, errors.Is(err, ErrNoDuplicateCalls):
		f.skip(ask.Topic, rememberTopicFor, err)
	case err != nil && ctx.Err() == nil:
		f.skip(ask.Topic, pauseAfterFailure, err)
	}
	return found, err
}

// manySkippedTopics is the number of topics from which on a DuplicateFinder removes those whose time is over.
const manySkippedTopics = 1000

func (f *DuplicateFinder) skip(topic string, duration time.Duration, err error) {
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.skipped == nil {
		f.mu.skipped = map[string]skippedTopic{}
	}
	if len(f.mu.skipped) >= manySkippedTopics {
		maps.DeleteFunc(f.mu.skipped, func(_ string, s skippedTopic) bool { return now.After(s.until) })
	}
	f.mu.skipped[topic] = skippedTopic{until: now.Add(duration), err: err}
}

func (d FindDuplicates) send(ctx context.Context, to kmsg.Requestor) (none FoundDuplicates, _ error) {
	ctx, cancel := context.WithTimeout(ctx, duplicatesWithin)
	defer cancel()
	a, err := Call{Duplicates: &d, TimeoutMillis: int32(duplicatesWithin.Milliseconds())}.Ask(ctx, to)
	switch {
	case err != nil:
		return none, err
	case a == nil, a.Failure != nil && errors.Is(a.Failure, kerr.InvalidRequest): // 0.5 cannot read the call
		return none, ErrNoDuplicateCalls
	case a.Failure != nil:
		return none, a.Failure
	}
	return a.Duplicates, nil
}
