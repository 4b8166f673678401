package sharehub

import (
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// causeNames maps causes to their names in a queuewire.Trail.
var causeNames = map[share.Cause]string{
	share.Rejected: "rejected", share.DeliveryLimitReached: "delivery_limit", share.Unreadable: "unreadable",
	share.Expired: "expired", share.Overflowed: "overflow",
}

// trailOf returns the trail of a record of a batch, if it has one.
func trailOf(h *record.Header, r *record.Record) (t queuewire.Trail, ok bool) {
	for _, header := range r.Headers {
		if string(header.Key) == queuewire.DeadTrail {
			// This is the timestamp that the writer gave it, also in a topic with LogAppendTime.
			return queuewire.ParseTrail(header.Value, h.BaseTimestamp+r.TimestampDelta)
		}
	}
	return t, false
}

// trail returns the trail of the dead letter that is made of r at the time now. h is the header of r's batch.
func (p *Partition) trail(place Place, l share.DeadLetter, h *record.Header, r *sourceRecord, now int64) []byte {
	t, ok := trailOf(h, &r.Record)
	if !ok {
		publishedTo := place.Ancestry.PublishedTo(p.key.Topic, p.key.Partition, l.Offset)
		t.First = queuewire.Origin{
			Topic: place.Source, TopicID: queuewire.TopicIDText(publishedTo), Partition: p.key.Partition, Offset: l.Offset, Timestamp: max(r.timestamp, -1),
		}
		if i := slices.IndexFunc(r.Headers, func(h record.RecordHeader) bool { return string(h.Key) == queuewire.HeaderOrigin }); i >= 0 {
			t.First = t.First.Unchanged(r.Headers[i].Value)
		}
	}
	t.Add(queuewire.Stay{Topic: place.Source, Group: p.key.Group, Cause: causeNames[l.Cause], Timestamp: now, Deliveries: l.Deliveries})
	return t.Encode()
}

// readTrail marks a dead letter that has cycled back to this queue without reaching a worker. The caller holds mu.
func (p *Partition) readTrail(b *share.Read, offset int64, h *record.Header, r *record.Record) {
	t, ok := trailOf(h, r)
	if !ok || !t.CameRound(p.hub.topicName(p.key), p.key.Group) {
		return
	}
	b.CameRound = append(b.CameRound, offset)
	p.mu.warning = cycleWarning
	if now := p.hub.now(); now.Sub(p.mu.warned) >= warnAgain {
		p.mu.warned = now
		p.hub.cfg.Logger.Warn(cycleWarning, "group", p.key.Group, "topic", p.hub.topicName(p.key), "partition", p.key.Partition, "offset", offset)
	}
}

const cycleWarning = "dead letters of this queue come back to it without reaching a worker: " +
	"they are dropped if they expire or overflow again; end the cycle with another dead-letter queue"
