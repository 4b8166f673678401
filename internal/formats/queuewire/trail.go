package queuewire

import (
	"encoding/json"
	"slices"
	"strings"
)

const (
	// DeadTrail is the header of a dead letter that has its [Trail], as JSON.
	DeadTrail = DeadPrefix + "trail"
	// DeadOriginal comes before the name of a header that must not count in the queue of a dead letter.
	DeadOriginal = DeadPrefix + "original."
)

// IsTimeHeader reports whether a header says when a job is delivered, or when it expires.
func IsTimeHeader(name string) bool { return name == HeaderTTL || IsDelayHeader(name) }

// IsDelayHeader reports whether a header says when a job is delivered.
func IsDelayHeader(name string) bool { return strings.HasPrefix(name, "fanfold.deliver.") }

// Trail is the way of a job through the queues that have given it up.
type Trail struct {
	// Written is the timestamp that the broker gave the dead letter. A record with another one was
	// published by a client, with the headers of a dead letter, and begins a new trail.
	Written    int64  `json:"written"`
	First      Origin `json:"first"`
	Deliveries int64  `json:"deliveries"` // in all of these queues
	// Queues has one entry for each queue and cause, the latest first.
	Queues []Stay `json:"queues"`
}

// Origin is the record as which a job was published.
type Origin struct {
	Topic     string `json:"topic"`
	TopicID   string `json:"topic_id"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Timestamp int64  `json:"timestamp"` // −1: not known
}

// Stay says that a queue has given a job up.
type Stay struct {
	Topic      string `json:"topic"`
	Group      string `json:"group"`
	Cause      string `json:"cause"`      // rejected, delivery_limit, expired, overflow or unreadable
	Count      int64  `json:"count"`      // how often
	Timestamp  int64  `json:"timestamp"`  // of the first time
	Deliveries int16  `json:"deliveries"` // of the last time
}

// Limits of a Trail. The second one is above what the first one and the lengths of names allow.
const (
	mostStays      = 100
	mostTrailBytes = 256 << 10
)

// ParseTrail reads the header DeadTrail of a record with that timestamp. ok is false unless a broker has
// written the record as a dead letter.
func ParseTrail(value []byte, timestamp int64) (t Trail, ok bool) {
	if len(value) > mostTrailBytes || json.Unmarshal(value, &t) != nil || t.Written != timestamp {
		return Trail{}, false
	}
	return t, true
}

// LastStay returns the latest entry of the header DeadTrail, which the caller knows to be the broker's.
func LastStay(value []byte) (Stay, bool) {
	var t Trail
	if json.Unmarshal(value, &t) != nil || len(t.Queues) == 0 {
		return Stay{}, false
	}
	return t.Queues[0], true
}

// Add notes that a queue gives the job up, at the time s.Timestamp.
func (t *Trail) Add(s Stay) {
	t.Written, t.Deliveries, s.Count = s.Timestamp, t.Deliveries+int64(s.Deliveries), 1
	if i := slices.IndexFunc(t.Queues, func(q Stay) bool { return q.Topic == s.Topic && q.Group == s.Group && q.Cause == s.Cause }); i >= 0 {
		s.Count, s.Timestamp = t.Queues[i].Count+1, t.Queues[i].Timestamp
		t.Queues = slices.Delete(t.Queues, i, i+1)
	}
	t.Queues = slices.Insert(t.Queues[:min(len(t.Queues), mostStays-1)], 0, s)
}

// CameRound reports whether a queue has given the job up before, and no worker has had it there or
// since. A way that is too long for a trail counts as a cycle too.
func (t *Trail) CameRound(topic, group string) bool {
	for _, s := range t.Queues {
		if s.Deliveries > 0 {
			return false
		}
		if s.Topic == topic && s.Group == group {
			return true
		}
	}
	return len(t.Queues) >= mostStays
}

// Encode returns the value of the header DeadTrail.
func (t *Trail) Encode() []byte {
	b, _ := json.Marshal(t) // strings and numbers cannot fail
	return b
}
