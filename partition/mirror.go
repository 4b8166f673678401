package partition

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// A mirror is a copy of a partition in another cluster, with the same offsets. Nothing but that partition's batches may
// take an offset in it, and only the source decides what is deleted.

var (
	errMirror = protocol.Errorf(kerr.InvalidTopicException,
		"the topic is a mirror of one in another cluster: write there, or end that with: fanfold mirror promote")
	errNoMirror = protocol.Errorf(kerr.InvalidTopicException, "the topic is not a mirror, or was promoted")
)

// SetMirror gives the partition a function that says whether it is a mirror now. It is asked for each batch, and must
// not block. Call it before Bind.
func (p *Partition) SetMirror(isMirror func() bool) { p.mirror = isMirror }

func (p *Partition) isMirror() bool { return p.mirror != nil && p.mirror() }

// awaitsRecords reports whether an empty batch that ends at an offset is a gap of a mirror, whose records are on their way.
func (p *Partition) awaitsRecords(offset int64) bool {
	return p.isMirror() && offset > p.log.Load().CleanedOffset()
}

// ProduceCopy is Produce for a mirror. The batch is stored as it is, whatever the topic's configs say, and only at its
// own base offset. Otherwise it is refused with OUT_OF_ORDER_SEQUENCE_NUMBER. So a batch that is sent twice, or by two
// programs, does no harm. Only a marker with the base offset −1 is stored wherever the copy ends: a forced promotion
// leaves its gap that way, while a mirror may still be writing.
func (p *Partition) ProduceCopy(batch []byte, tag int, sink ProduceSink) {
	if err := p.produceCopy(batch, &pending{partition: p, acks: AcksAll, tag: tag, sink: sink, base: -1, appendTime: -1}); err != nil {
		p.refuse(err, tag, sink)
	}
}

func (p *Partition) produceCopy(batch []byte, pd *pending) (err error) {
	if err := p.refusal(p.config.Load(), AcksAll); err != nil {
		return err
	}
	if len(batch) > record.MaxBytes {
		return protocol.Errorf(kerr.MessageTooLarge, "the batch has %d bytes, and may have %d", len(batch), record.MaxBytes)
	}
	if pd.header, err = record.ValidateCopy(batch); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if pd.term, err = p.writable(); err != nil {
		return err
	}
	if !p.isMirror() {
		return errNoMirror
	}
	atAnyOffset := pd.header.IsControl() && pd.header.BaseOffset == -1
	if !atAnyOffset && pd.header.BaseOffset != p.mu.proposedEnd {
		return protocol.Errorf(kerr.OutOfOrderSequenceNumber, "the batch begins at offset %d, and the copy ends at %d", pd.header.BaseOffset, p.mu.proposedEnd)
	}
	return p.proposeBatch(batch, pd)
}

// proposeBatch hands a batch to the group. The caller holds mu.
func (p *Partition) proposeBatch(batch []byte, pd *pending) error {
	if err := (*p.group.Load()).Propose(log.KindBatch, batch, pd.term, pd); err != nil {
		return proposeError(err)
	}
	p.mu.proposedEnd += int64(pd.header.LastOffsetDelta) + 1
	if !pd.header.IsTransactional() && p.replicas.Load() > 1 {
		p.announce(p.mu.proposedEnd)
	}
	return nil
}

// FollowStart is DeleteRecords for a mirror, whatever its cleanup.policy is.
func (p *Partition) FollowStart(offset int64, done func(lowWatermark int64, err error)) {
	if !p.isMirror() {
		done(-1, errNoMirror)
		return
	}
	p.moveStart(offset, done)
}

// skipMarker confirms the end of a transaction without a marker, which would take an offset of the source. A transaction
// can name a mirror, although it can write nothing there. An entry without an offset shows that this replica leads. The
// caller holds mu.
func (p *Partition) skipMarker(pd *pending) error {
	return p.proposeStartLocked(0, &pendingStart{done: func(_ int64, err error) {
		pd.sink.Produced(pd.tag, p.failure(err))
		pd.release()
	}})
}
