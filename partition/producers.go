package partition

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// batchWindow is how many batches of a producer are remembered, as in Kafka:
// a client keeps at most five requests in flight.
const batchWindow = 5

// batchMeta is one remembered batch of a producer.
type batchMeta struct {
	firstSequence int32
	lastSequence  int32
	offset        int64 // of its first record
	timestamp     int64 // its latest, milliseconds; −1: not known, as snapshots hold the last batch's only
}

// producer has what is known about one producer id in this partition: first the committed
// batches, then those that are on their way in this term.
type producer struct {
	id       int64
	epoch    int16 // of the committed batches, or of a later marker
	touched  int64 // broker's clock, milliseconds: for expiry
	batches  []batchMeta
	inFlight []*pending

	first            int64 // offset of its open transaction, or none
	coordinatorEpoch int32 // of its last marker, or none
}

func newProducer(id int64, epoch int16) *producer {
	return &producer{id: id, epoch: epoch, first: none, coordinatorEpoch: none}
}

// isKnown reports whether the log says anything of the producer.
func (pr *producer) isKnown() bool {
	return len(pr.batches) > 0 || pr.first != none || pr.coordinatorEpoch != none
}

// producerTable holds a partition's producers. The partition's mutex guards it.
type producerTable struct {
	byID       map[int64]*producer
	beginnings map[beginningKey]beginning // of producers that are not known
	reserved   int                        // how many were of schedules at the last expiry; they count for no limit
}

func (t *producerTable) init() {
	t.byID, t.beginnings = map[int64]*producer{}, map[beginningKey]beginning{}
}

// knownBatch is a batch that was seen before: in the log as committed says, or
// still under way.
type knownBatch struct {
	found     bool
	committed batchMeta
	inFlight  *pending
}

// latest is the newest epoch and the last sequence in it. That is -1 if the epoch began
// with a marker: the next batch then has to begin at 0.
func (pr *producer) latest() (epoch int16, last int32) {
	epoch = pr.epoch
	if n := len(pr.inFlight); n > 0 {
		epoch = pr.inFlight[n-1].header.ProducerEpoch
	}
	for i := len(pr.inFlight) - 1; i >= 0 && pr.inFlight[i].header.ProducerEpoch == epoch; i-- {
		if h := &pr.inFlight[i].header; !h.IsControl() {
			return epoch, h.LastSequence()
		}
	}
	if n := len(pr.batches); n > 0 && pr.epoch == epoch {
		return epoch, pr.batches[n-1].lastSequence
	}
	return epoch, -1
}

// find looks for a batch among those remembered of its epoch.
func (pr *producer) find(h *record.Header) knownBatch {
	for _, pd := range pr.inFlight {
		if f := &pd.header; f.ProducerEpoch == h.ProducerEpoch && repeats(h, f.BaseSequence, f.LastSequence()) {
			return knownBatch{found: true, inFlight: pd}
		}
	}
	if pr.epoch != h.ProducerEpoch {
		return knownBatch{}
	}
	for _, b := range pr.batches {
		if repeats(h, b.firstSequence, b.lastSequence) {
			return knownBatch{found: true, committed: b}
		}
	}
	return knownBatch{}
}

// checkEpoch refuses a batch of an epoch that is over.
func (t *producerTable) checkEpoch(h *record.Header) error {
	if pr := t.byID[h.ProducerID]; pr != nil {
		if epoch, _ := pr.latest(); h.ProducerEpoch < epoch {
			return epochOver(h, epoch)
		}
	}
	return nil
}

func epochOver(h *record.Header, epoch int16) error {
	return protocol.Errorf(kerr.InvalidProducerEpoch, "producer %d has epoch %d, which is over: it is %d now", h.ProducerID, h.ProducerEpoch, epoch)
}

// check reports whether a batch may be appended, was seen before, or comes out of order. If
// nothing is known of its producer, it may begin at any sequence, after checkBeginning, because
// the producer's state may have expired.
func (t *producerTable) check(h *record.Header) (knownBatch, error) {
	pr := t.byID[h.ProducerID]
	if pr == nil {
		return knownBatch{}, nil
	}
	epoch, last := pr.latest()
	if h.ProducerEpoch == epoch {
		if known := pr.find(h); known.found {
			return known, nil
		}
	}
	switch {
	case h.ProducerEpoch < epoch:
		return knownBatch{}, epochOver(h, epoch)
	case h.ProducerEpoch > epoch && h.BaseSequence != 0 && !isTokenProducer(h.ProducerID):
		return knownBatch{}, protocol.Errorf(kerr.OutOfOrderSequenceNumber, "producer %d begins epoch %d at sequence %d instead of 0", h.ProducerID, h.ProducerEpoch, h.BaseSequence)
	case h.ProducerEpoch == epoch && h.BaseSequence != record.AddSequence(last, 1):
		return knownBatch{}, protocol.Errorf(kerr.OutOfOrderSequenceNumber, "producer %d epoch %d sent sequence %d, %d was expected", h.ProducerID, h.ProducerEpoch, h.BaseSequence, record.AddSequence(last, 1))
	}
	return knownBatch{}, nil
}

// begin remembers a batch that was proposed.
func (t *producerTable) begin(pd *pending) {
	id := pd.header.ProducerID
	pr := t.byID[id]
	if pr == nil {
		pr = newProducer(id, pd.header.ProducerEpoch)
		t.byID[id] = pr
		delete(t.beginnings, beginningKey{id, pr.epoch})
	}
	pr.inFlight = append(pr.inFlight, pd)
}

// commit remembers a batch that is in the log for good.
func (t *producerTable) commit(h *record.Header, now int64) {
	pr := t.byID[h.ProducerID]
	if pr == nil {
		pr = newProducer(h.ProducerID, h.ProducerEpoch)
		t.byID[h.ProducerID] = pr
	}
	if pr.epoch != h.ProducerEpoch {
		pr.epoch, pr.batches = h.ProducerEpoch, pr.batches[:0]
	}
	pr.remember(h)
	pr.touched = now
	pr.landed(h)
}

// landed forgets that a batch or marker was on its way.
func (pr *producer) landed(h *record.Header) {
	for i, pd := range pr.inFlight {
		if pd.header.BaseSequence == h.BaseSequence && pd.header.ProducerEpoch == h.ProducerEpoch {
			pr.inFlight = slices.Delete(pr.inFlight, i, i+1)
			break
		}
	}
}

// mark takes note of a committed marker. A producer that is not known stays so: what it sends
// next is checked with the coordinator.
func (t *producerTable) mark(m *record.Marker, h *record.Header, now int64) *producer {
	pr := t.byID[m.ProducerID]
	if pr == nil {
		return nil
	}
	if pr.landed(h); !pr.isKnown() {
		return nil
	}
	if m.ProducerEpoch > pr.epoch {
		pr.epoch, pr.batches = m.ProducerEpoch, pr.batches[:0]
	}
	pr.coordinatorEpoch, pr.touched = max(m.CoordinatorEpoch, 0), now
	return pr
}

// remember adds a committed batch to the window.
func (pr *producer) remember(h *record.Header) {
	if len(pr.batches) == batchWindow {
		copy(pr.batches, pr.batches[1:])
		pr.batches = pr.batches[:batchWindow-1]
	}
	timestamp := h.MaxTimestamp
	if h.TimestampType() != record.LogAppendTime {
		timestamp = max(timestamp, h.BaseTimestamp)
	}
	pr.batches = append(pr.batches, batchMeta{h.BaseSequence, h.LastSequence(), h.BaseOffset, timestamp})
}

// forget drops a batch that did not make it into the log.
func (t *producerTable) forget(pd *pending) {
	pr := t.byID[pd.header.ProducerID]
	if pr == nil {
		return
	}
	if i := slices.Index(pr.inFlight, pd); i >= 0 {
		pr.inFlight = slices.Delete(pr.inFlight, i, i+1)
	}
	if len(pr.inFlight) == 0 && !pr.isKnown() {
		delete(t.byID, pr.id)
	}
}

// dropSpeculative forgets everything that was proposed and is not committed.
func (t *producerTable) dropSpeculative() {
	for id, pr := range t.byID {
		pr.inFlight = nil
		if !pr.isKnown() {
			delete(t.byID, id)
		}
	}
}

// expire forgets producers that were silent for longer than ttl, and the
// longest silent ones where there are more than most. One with an open transaction stays.
func (t *producerTable) expire(now int64, ttl time.Duration, most int) {
	t.expireBeginnings(now)
	t.reserved = 0
	for id, pr := range t.byID {
		if isTickProducer(id) {
			t.reserved++
		} else if pr.isIdle() && now-pr.touched > ttl.Milliseconds() {
			delete(t.byID, id)
		}
	}
	if most <= 0 || len(t.byID)-t.reserved <= most {
		return
	}
	all := t.sorted(func(a, b *producer) int { return cmp.Compare(a.touched, b.touched) })
	all = slices.DeleteFunc(all, func(pr *producer) bool { return isTickProducer(pr.id) })
	for _, pr := range all[:len(all)-most] {
		if pr.isIdle() {
			delete(t.byID, pr.id)
		}
	}
}

func (pr *producer) isIdle() bool { return len(pr.inFlight) == 0 && pr.first == none }

func (t *producerTable) sorted(by func(a, b *producer) int) []*producer {
	all := make([]*producer, 0, len(t.byID))
	for _, pr := range t.byID {
		all = append(all, pr)
	}
	slices.SortFunc(all, by)
	return all
}

// Producers lists the producers that committed entries tell of, by id.
func (p *Partition) Producers() []ProducerState {
	p.mu.Lock()
	defer p.mu.Unlock()
	var list []ProducerState
	for _, pr := range p.mu.producers.sorted(func(a, b *producer) int { return cmp.Compare(a.id, b.id) }) {
		if !pr.isKnown() {
			continue
		}
		last := batchMeta{lastSequence: none, timestamp: none}
		if n := len(pr.batches); n > 0 {
			last = pr.batches[n-1]
		}
		if pr.first == none && pr.coordinatorEpoch != none {
			last.timestamp = pr.touched // the marker came last
		}
		list = append(list, ProducerState{
			ProducerID: pr.id, ProducerEpoch: pr.epoch, LastSequence: last.lastSequence, LastTimestamp: last.timestamp,
			CoordinatorEpoch: pr.coordinatorEpoch, TransactionStart: pr.first,
		})
	}
	return list
}

// LastSequence returns the sequence number of the last record that a producer has written, or -1 if
// nothing is known of it. final is false while more of its records are being written.
func (p *Partition) LastSequence(producer int64) (last int32, final bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pr := p.mu.producers.byID[producer]
	switch {
	case pr == nil:
		return -1, true
	case len(pr.batches) == 0:
		return -1, len(pr.inFlight) == 0
	}
	return pr.batches[len(pr.batches)-1].lastSequence, len(pr.inFlight) == 0
}

// ExpireProducers forgets producers that were silent for too long.
func (p *Partition) ExpireProducers() {
	cfg := p.config.Load()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.producers.expire(p.now().UnixMilli(), cfg.ProducerExpiration, cfg.MaxProducers)
}
