package partition

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// epochPerTransaction is the first transaction.version in which each transaction has a
// producer epoch of its own. Its marker has the next one (KIP-890).
const epochPerTransaction = 2

// EndTransaction appends the marker that ends a producer's transaction. version is the
// transaction.version that the transaction has. epoch is the leader epoch in which alone the
// marker is written, or AnyEpoch.
//
// The outcome goes to sink under tag when the marker is committed. A marker may come again: one
// that ends nothing is written too. So an outcome without error always means that this replica
// did lead. Errors are NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR, INVALID_PRODUCER_EPOCH and
// TRANSACTION_COORDINATOR_FENCED. The last two may be wrong where another replica leads without
// this one knowing.
func (p *Partition) EndTransaction(epoch int32, m record.Marker, version int8, tag int, sink ProduceSink) {
	batch := record.AppendMarker(make([]byte, 0, record.MarkerBytes), m, p.now().UnixMilli())
	pd := &pending{partition: p, acks: AcksAll, tag: tag, sink: sink, base: -1, appendTime: -1}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.proposeMarker(epoch, batch, pd, &m, version); err != nil {
		sink.Produced(tag, p.failure(err))
		pd.release()
	}
}

// proposeMarker checks a marker and queues it. The caller holds mu.
func (p *Partition) proposeMarker(epoch int32, batch []byte, pd *pending, m *record.Marker, version int8) (err error) {
	if pd.term, err = p.writableIn(epoch); err != nil {
		return err
	}
	if pd.header, err = record.ParseHeader(batch); err != nil {
		return err
	}
	pr := p.mu.producers.byID[m.ProducerID]
	if pr != nil {
		if err := pr.checkMarker(m, version); err != nil {
			return err
		}
	}
	if p.isMirror() && (pr == nil || !pr.opened()) {
		return p.skipMarker(pd)
	}
	if err := p.proposeBatch(batch, pd); err != nil {
		return err
	}
	if pr != nil {
		pr.inFlight = append(pr.inFlight, pd)
	}
	p.endVerifications(m, version)
	return nil
}

// checkMarker refuses a marker that comes too late.
func (pr *producer) checkMarker(m *record.Marker, version int8) error {
	epoch, _ := pr.latest()
	switch {
	case m.CoordinatorEpoch < pr.coordinatorEpoch:
		return protocol.Errorf(kerr.TransactionCoordinatorFenced,
			"the marker is of coordinator epoch %d, and one of epoch %d was written for producer %d", m.CoordinatorEpoch, pr.coordinatorEpoch, m.ProducerID)
	case m.ProducerEpoch < epoch, m.ProducerEpoch == epoch && version >= epochPerTransaction && pr.opened():
		return protocol.Errorf(kerr.InvalidProducerEpoch, "the marker has epoch %d of producer %d, and it is %d now", m.ProducerEpoch, m.ProducerID, epoch)
	}
	return nil
}
