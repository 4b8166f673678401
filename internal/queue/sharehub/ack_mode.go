package sharehub

import (
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// ackMode returns how a member that has just taken jobs may acknowledge them. The caller holds mu.
func (p *Partition) ackMode(taken *Taken) queuewire.AckMode {
	cfg := &p.mu.config
	switch {
	case taken.LossLimit > 0: // a crash would count against the jobs whose acks are still on their way
		return queuewire.AcksInSession
	case acksUnblock(cfg), len(p.mu.endWaiters) > 0: // other jobs, publishers or callers wait for the acks
		return queuewire.AcksSeparate
	case p.mu.share.Running() > int64(cfg.MaxAcquired)/4: // finished jobs must not use up the partition's locks
		return queuewire.AcksSeparate
	}
	return queuewire.AcksGathered
}

// AcknowledgeSeparately is Acknowledge for acks on a member's second connection. The member has one such request under
// way at a time, and repeats it within its session if the response is lost or late. The state does not say who has
// finished a record, so the partition remembers the request in order to confirm that repeat.
func (p *Partition) AcknowledgeSeparately(member string, acks []share.Acknowledgement, done func(error)) {
	p.submit(acknowledgement{member: member, acks: acks, done: done, anyway: isSingle(acks), separate: true})
}

// rememberSeparate keeps the offsets of separate acks that have just been applied. The caller holds mu.
func (p *Partition) rememberSeparate(a *acknowledgement) {
	if p.mu.separate == nil {
		p.mu.separate = map[string][]offsetRange{}
	}
	ranges := p.mu.separate[a.member][:0]
	for i := range a.acks {
		ranges = append(ranges, offsetRange{a.acks[i].First, a.acks[i].Last})
	}
	p.mu.separate[a.member] = ranges
}

// offsetRange includes both of its offsets.
type offsetRange struct{ first, last int64 }

// repeatsSeparate reports whether refused acknowledgements are the member's last separate acks, whose records are
// still finished. The caller holds mu.
func (p *Partition) repeatsSeparate(a *acknowledgement) bool {
	same := slices.EqualFunc(a.acks, p.mu.separate[a.member], func(ack share.Acknowledgement, r offsetRange) bool {
		return r == offsetRange{ack.First, ack.Last} && len(ack.Verdicts) == 1 && ack.Verdicts[0] == share.Ack
	})
	return same && p.mu.share.AreFinished(a.acks)
}
