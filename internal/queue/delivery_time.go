package queue

import (
	"strconv"
	"time"

	"github.com/fanfold/fanfold/protocol/record"
)

// Headers of a record that is to be delivered later. Their values are text.
const (
	deliverAt    = "fanfold.deliver.at"    // milliseconds since 1970, or a time as in RFC 3339
	deliverAfter = "fanfold.deliver.after" // after the record's timestamp: milliseconds, or a duration such as 90m
	deliver      = "fanfold.deliver."
)

// maxLater is the longest time after its timestamp that a record can be held back.
const maxLater = 365 * 24 * time.Hour

// laterStep is the unit to which times are rounded up. So neighbours often get the same
// time, and are one run.
const laterStep = 100 * time.Millisecond

// deliveryTime returns when a record may be delivered. It is zero if that is at once, or if
// the header cannot be read.
func deliveryTime(headers []record.RecordHeader, published time.Time) (at time.Time) {
	for _, h := range headers {
		switch text := string(h.Value); string(h.Key) {
		case deliverAt:
			if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
				at = time.UnixMilli(ms)
			} else if t, err := time.Parse(time.RFC3339, text); err == nil {
				at = t
			}
		case deliverAfter:
			d, err := time.ParseDuration(text)
			if ms, isNumber := strconv.ParseInt(text, 10, 64); isNumber == nil {
				d, err = time.Duration(min(ms, maxLater.Milliseconds()))*time.Millisecond, nil
			}
			if err == nil {
				at = published.Add(min(d, maxLater))
			}
		}
	}
	if !at.After(published) {
		return time.Time{}
	}
	if latest := published.Add(maxLater); at.After(latest) {
		at = latest
	}
	return at.Add(laterStep - time.Nanosecond).Truncate(laterStep)
}
