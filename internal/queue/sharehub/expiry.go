package sharehub

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol/record"
)

// readExpiry notes when a record expires. Its time to live begins when it may first be delivered, so that
// a delay does not use it up. With FromPublished that holds only if the record would otherwise expire
// before it is due. The caller holds mu.
func (p *Partition) readExpiry(b *share.Read, offset int64, h *record.Header, r *record.Record) {
	cfg := &p.mu.config
	ttl, limited := cfg.Expiry.TTL, cfg.Expiry.TTL > 0
	switch own, has, err := TTLOf(r.Headers); {
	case !has:
	case !cfg.Expiry.Headers:
		p.warn(offset, ttlIgnored)
	case err == nil && (!limited || own < ttl):
		ttl, limited = own, true
	case err != nil && cfg.DeadLetters:
		b.Expiries = append(b.Expiries, share.Expiring{First: offset, Last: offset, Invalid: "The time to live cannot be read: " + err.Error()})
	case err != nil:
		p.warn(offset, "its time to live cannot be read, and does not count: "+err.Error())
	}
	if !limited {
		return
	}
	published := p.timeOf(h.RecordTimestamp(r))
	from := published
	if cfg.Expiry.FromPublished {
		if t, ok := trailOf(h, r); ok {
			from = p.timeOf(t.First.Timestamp)
		}
	}
	created := from
	if cfg.Later {
		due, _ := deliveryTime(r.Headers, published) // readDelay reports the error
		if due.After(published) && (!cfg.Expiry.FromPublished || !due.Before(from.Add(ttl))) {
			from = due
		}
	}
	end := from.Add(ttl)
	if p.mu.clock != nil && !cfg.Expiry.Delivers { // followClock has the record read again when the result changes
		var expires bool
		if end, expires = p.mu.clock.Expiry(created, end); !expires {
			return
		}
	}
	at := end.UnixMilli()
	if n := len(b.Expiries); n > 0 && b.Expiries[n-1].Last+1 == offset && b.Expiries[n-1].At == at {
		b.Expiries[n-1].Last = offset
		return
	}
	b.Expiries = append(b.Expiries, share.Expiring{First: offset, Last: offset, At: at})
}

// timeOf returns the time of a record's timestamp. A record without one counts as new.
func (p *Partition) timeOf(timestamp int64) time.Time {
	if timestamp < 0 {
		return p.hub.Wall()
	}
	return p.hub.onClock(time.UnixMilli(min(timestamp, latestTimestamp)))
}

// removals counts the records that rules of the queue or deletions from the log have removed
// since the partition was loaded.
type removals queuewire.Removed

func (r *removals) add(c *share.Counters) {
	r.Expired += c.Expired
	r.Overflowed += c.Overflowed
	r.Replaced += c.Replaced
	r.Dropped += c.Dropped + c.Deleted
}

// latestTimestamp keeps sums of times from overflowing. It is more than 30,000 years away.
const latestTimestamp = 1 << 50

const ttlIgnored = "it has a time to live, which the group ignores: set the group's config fanfold.expiry.headers to true"

// TTLOf returns the time to live in the last header fanfold.ttl of a record, if it has one.
func TTLOf(headers []record.RecordHeader) (ttl time.Duration, has bool, err error) {
	for i := len(headers) - 1; i >= 0; i-- {
		if string(headers[i].Key) == queuewire.HeaderTTL {
			if ttl, err = parseTTL(headers[i].Value); err != nil {
				err = fmt.Errorf("header %s: %w", queuewire.HeaderTTL, err)
			}
			return ttl, true, err
		}
	}
	return 0, false, nil
}

func parseTTL(value []byte) (ttl time.Duration, err error) {
	if len(value) > longestTime {
		return 0, fmt.Errorf("%d bytes are too many for a duration", len(value))
	}
	text := strings.TrimSpace(string(value))
	ms, notNumber := strconv.ParseInt(text, 10, 64)
	if notNumber == nil {
		ttl = units.Millis(ms)
	} else if ttl, err = units.ParseDuration(text); err != nil {
		return 0, err
	}
	if ms < 0 || ttl < 0 || ttl > queuewire.MaxTTL {
		return 0, fmt.Errorf("%s is not from 0 to ten years", text)
	}
	return ttl, nil
}
