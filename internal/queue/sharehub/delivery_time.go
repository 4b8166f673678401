package sharehub

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol/record"
)

// Headers of a record that is to be delivered later. Their values are text.
const (
	HeaderDeliverAt = "fanfold.deliver.at"    // milliseconds since 1970, or a time; without a zone it is UTC
	deliverAfter    = "fanfold.deliver.after" // after the record's timestamp: milliseconds, or a duration such as 90m
)

// maxLater is the longest time after its timestamp that a record can be held back.
const maxLater = 365 * 24 * time.Hour

// laterStep is the unit to which delivery times are rounded up. Consecutive records then often have
// the same time and form one run, which saves memory.
const laterStep = 100 * time.Millisecond

var errTooLate = errors.New("its delay is longer than 365 days, and counts as 365 days")

// deliveryTime returns when a record may be delivered. It is zero if that is at once, or if a
// header cannot be read. With errTooLate, at is valid: it is cut to maxLater.
func deliveryTime(headers []record.RecordHeader, published time.Time) (at time.Time, err error) {
	for _, h := range headers {
		if string(h.Key) != HeaderDeliverAt && string(h.Key) != deliverAfter {
			continue
		}
		if at, err = headerTime(string(h.Key), string(h.Value), published); err != nil {
			return time.Time{}, fmt.Errorf("header %s: %w", h.Key, err)
		}
	}
	if !at.After(published) {
		return time.Time{}, nil
	}
	if latest := published.Add(maxLater); at.After(latest) {
		at, err = latest, errTooLate
	}
	return at.Add(laterStep - time.Nanosecond).Truncate(laterStep), err
}

// CheckDelay returns why a queue could not read the delay in a record's headers, or nil.
func CheckDelay(headers []record.RecordHeader) error {
	for _, h := range headers {
		if string(h.Key) != HeaderDeliverAt {
			continue
		}
		if n, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil && n >= 1e15 { // a queue would wait for maxLater
			return fmt.Errorf("header %s: %d looks like microseconds or nanoseconds since 1970; write milliseconds", h.Key, n)
		}
	}
	if _, err := deliveryTime(headers, time.Unix(0, 0)); !errors.Is(err, errTooLate) { // the syntax does not depend on the time
		return err
	}
	return nil
}

// DelayOf returns for how long the headers of a record that is published now hold it back.
func DelayOf(headers []record.RecordHeader, now time.Time) time.Duration {
	if at, _ := deliveryTime(headers, now); !at.IsZero() { // CheckDelay reports the error
		return at.Sub(now)
	}
	return 0
}

// checkRetention warns if retention may delete a delayed record of a reading before it is due. The caller holds mu.
func (p *Partition) checkRetention(r *share.Reading) {
	var last share.Later
	for i := range r.Batches {
		for _, l := range r.Batches[i].Later {
			if l.NotBefore.After(last.NotBefore) {
				last = l
			}
		}
	}
	if last.NotBefore.IsZero() || p.hub.cfg.CheckRetention == nil {
		return
	}
	if err := p.hub.cfg.CheckRetention(p.key.Topic, last.NotBefore.Sub(p.hub.Wall())); err != nil {
		p.warn(last.Offset, err.Error())
	}
}

// longestTime limits the bytes of a delay header's value, because error messages quote it.
const longestTime = 100

func headerTime(key, text string, published time.Time) (time.Time, error) {
	if len(text) > longestTime {
		return time.Time{}, fmt.Errorf("%d bytes are too many for a time", len(text))
	}
	ms, notNumber := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	switch {
	case key == HeaderDeliverAt && notNumber == nil && ms >= 1e9 && ms < 1e10: // read as milliseconds, this would be in 1970
		return time.Time{}, fmt.Errorf("%d looks like seconds since 1970; write milliseconds", ms)
	case key == HeaderDeliverAt && notNumber == nil:
		return time.UnixMilli(ms), nil
	case key == HeaderDeliverAt:
		return units.ParseTime(text, published.UTC()) // not the local zone, so that all nodes read the same time
	case notNumber == nil:
		return published.Add(units.Millis(ms)), nil
	}
	d, err := units.ParseDuration(text)
	return published.Add(d), err
}
