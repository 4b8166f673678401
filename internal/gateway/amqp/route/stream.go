package route

import (
	"math"
	"strconv"
	"time"
)

// Retention is what the arguments of a stream say. A negative number means that the argument is not set.
type Retention struct {
	MaxAgeMillis, MaxBytes, SegmentBytes int64
}

// notOfStreams are the arguments that a stream cannot honour.
var notOfStreams = []string{
	"x-expires", "x-message-ttl", "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-dead-letter-strategy", "x-max-length",
	"x-max-priority", "x-overflow", "x-queue-mode", "x-single-active-consumer", "x-delivery-limit",
}

const day = 24 * time.Hour

var ageUnits = map[byte]time.Duration{'Y': 365 * day, 'M': 30 * day, 'D': day, 'h': time.Hour, 'm': time.Minute, 's': time.Second}

// ParseAge reads an age such as 7D.
func ParseAge(text string) (millis int64, ok bool) {
	if text == "" {
		return 0, false
	}
	unit := ageUnits[text[len(text)-1]].Milliseconds()
	n, err := strconv.ParseInt(text[:len(text)-1], 10, 64)
	return n * unit, err == nil && unit > 0 && n > 0 && n <= math.MaxInt64/unit
}

// IsStream reports whether the queue is a stream. q may be nil.
func (q *Queue) IsStream() bool { return q != nil && q.Rules != nil && q.Rules.Stream != nil }

// PlainStream is the rules of a stream without further arguments.
var PlainStream = new(arguments).streamRules()

func (a *arguments) streamRules() *Rules {
	r := *NoRules
	r.Stream = &Retention{
		MaxAgeMillis: -1,
		MaxBytes:     a.number("x-max-length-bytes", 0, math.MaxInt64),
		SegmentBytes: a.number("x-stream-max-segment-size-bytes", 0, math.MaxInt64),
	}
	if age := typed[string](a, "x-max-age"); age != nil {
		if millis, ok := ParseAge(*age); ok {
			r.Stream.MaxAgeMillis = millis
		} else {
			a.refuse("x-max-age", "'%.40s' is not a number above 0 with one of the units Y, M, D, h, m and s", *age)
		}
	}
	for _, name := range notOfStreams {
		if _, set := a.table[name]; set {
			a.refuse(name, "a stream cannot have it")
		}
	}
	return &r
}

// sameRetention compares the arguments that other queues ignore.
func (q *Queue) sameRetention(asked *Queue) error {
	if !q.IsStream() {
		return nil
	}
	return differIn(q, asked.Arguments, q.Arguments, "x-max-age", "x-stream-max-segment-size-bytes")
}
