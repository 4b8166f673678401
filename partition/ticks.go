package partition

import (
	"math"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// A schedule writes each job as a producer with a reserved id. The batch's epoch and sequence together are the
// job's tick. The partition refuses a tick that is not later than the last one, and such a producer does not expire. So
// no failover, retention or backup can separate a job from the fact that its tick has run.
const (
	tickPrefix   = 0x7e // the first byte of these ids
	tickIDBits   = 56
	sequenceBits = 31
)

// TickProducer returns the reserved producer id that has the low 56 bits of a number.
func TickProducer(number uint64) int64 {
	return tickPrefix<<tickIDBits | int64(number&(1<<tickIDBits-1))
}

func isTickProducer(id int64) bool { return id>>tickIDBits == tickPrefix }

// SplitTick returns the producer epoch and the sequence that stand for a tick below 2^46.
func SplitTick(tick int64) (epoch int16, sequence int32) {
	return int16(tick >> sequenceBits), int32(tick & math.MaxInt32)
}

func joinTick(epoch int16, sequence int32) int64 { return int64(epoch)<<sequenceBits | int64(sequence) }

// checkTick admits the batch of a reserved producer. Only the broker names a leader epoch.
func (t *producerTable) checkTick(leaderEpoch int32, h *record.Header) error {
	if leaderEpoch == AnyEpoch {
		return protocol.Errorf(kerr.InvalidRecord, "producer id %d is reserved for schedules; use one from InitProducerId", h.ProducerID)
	}
	if pr := t.byID[h.ProducerID]; pr != nil && joinTick(h.ProducerEpoch, h.BaseSequence) <= joinTick(pr.latest()) {
		return protocol.Errorf(kerr.DuplicateSequenceNumber, "this tick or a later one has its job already")
	}
	return nil
}

// LastTick returns the last committed tick of a [TickProducer], and the offset of its record. The tick is 0 if there is none.
func (p *Partition) LastTick(producer int64) (tick, offset int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pr := p.mu.producers.byID[producer]
	if pr == nil || len(pr.batches) == 0 {
		return 0, none
	}
	last := pr.batches[len(pr.batches)-1]
	return joinTick(pr.epoch, last.lastSequence), last.offset
}

// TickProducers returns the reserved producers that this replica knows.
func (p *Partition) TickProducers() (ids []int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.mu.producers.byID {
		if isTickProducer(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// ForgetTicks removes a [TickProducer] that will never write again from this replica.
func (p *Partition) ForgetTicks(producer int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.producers.byID, producer)
}
