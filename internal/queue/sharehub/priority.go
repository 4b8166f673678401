package sharehub

import (
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// priorityOf returns the priority of a record. The last header counts.
func priorityOf(headers []record.RecordHeader) (uint8, error) {
	for _, h := range slices.Backward(headers) {
		if string(h.Key) == queuewire.HeaderPriority {
			return queuewire.ParsePriority(h.Value)
		}
	}
	return 0, nil
}

// readPriority notes the priority of a record. The caller holds mu.
func (p *Partition) readPriority(b *share.Read, offset int64, headers []record.RecordHeader) {
	priority, err := priorityOf(headers)
	if err != nil {
		p.warn(offset, "its priority cannot be read, and counts as 0: "+err.Error())
	}
	if priority > 0 {
		b.Priorities = append(b.Priorities, share.Prioritized{Offset: offset, Priority: priority})
	}
}

// Urgency returns the priority of the records that a fetch would get now. It is 0 if there are none,
// or if the group has no priorities.
func (p *Partition) Urgency() uint8 {
	if !p.prioritized.Load() {
		return 0
	}
	p.mu.Lock()
	defer p.unlock()
	if p.usable() != nil {
		return 0
	}
	p.catchUp()
	if _, _, ok := p.mu.share.Next(p.hub.now()); !ok {
		return 0
	}
	priority, _ := p.mu.share.NextPriority()
	return priority
}

// MoreUrgent returns the partition of the same queue on this node that has the highest Urgency, if
// that is above p's.
func (p *Partition) MoreUrgent() (number int32, ok bool) {
	if !p.prioritized.Load() {
		return 0, false
	}
	others := slices.DeleteFunc(p.hub.ofGroup(p.key.Group), func(other *Partition) bool { return other == p || other.key.Topic != p.key.Topic })
	if len(others) == 0 {
		return 0, false
	}
	best := p.Urgency()
	for _, other := range others {
		if urgency := other.Urgency(); urgency > best {
			best, number, ok = urgency, other.key.Partition, true
		}
	}
	return number, ok
}
