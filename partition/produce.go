package partition

import (
	"errors"
	"math"
	"runtime"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// pending is a produced batch on its way through the log.
type pending struct {
	partition  *Partition
	header     record.Header
	term       uint64
	acks       int16
	tag        int
	sink       ProduceSink
	base       int64 // offset, once stored
	appendTime int64
	released   bool
	answered   bool
	notStored  bool            // it was dropped before it reached the log
	verified   bool            // the coordinator said that its transaction has the partition
	fromZero   bool            // its producer begins each transaction at sequence 0
	duplicates []duplicate     // the same batch, sent again meanwhile
	admitted   func(end int64) // see Admission; nil: none was asked
}

// release gives the batch's bytes back, once: it is in the log, or will not be.
func (pd *pending) release() {
	if !pd.released {
		pd.released = true
		pd.sink.Released(pd.tag)
	}
}

// duplicate is a batch that was sent again while the first was under way: it
// gets the same answer.
type duplicate struct {
	acks int16
	tag  int
	sink ProduceSink
}

// Produce checks one record batch and proposes it. The outcome goes to sink under tag,
// possibly before Produce returns.
//
// The bytes belong to the partition until the sink's Released. It writes base offset and
// leader epoch into them, and timestamps if the topic says so.
func (p *Partition) Produce(batch []byte, acks int16, tag int, sink ProduceSink) {
	p.ProduceIn(AnyEpoch, batch, acks, tag, sink)
}

// AnyEpoch stands for the epoch in which this replica leads, whichever that is.
const AnyEpoch int32 = -1

// ProduceIn is Produce for a batch that is valid in one leader epoch only. In any other
// it is refused with NOT_LEADER_OR_FOLLOWER. Coordinators write with it. Their batches may be
// part of transactions, and are then taken as they are: at any sequence, without asking
// whether the partition is in the transaction.
func (p *Partition) ProduceIn(epoch int32, batch []byte, acks int16, tag int, sink ProduceSink) {
	p.produceWith(p.config.Load(), epoch, batch, acks, tag, sink)
}

// ProduceAnySize is Produce without the limit of max.message.bytes. It is for the broker's copies of
// records that another topic has accepted.
func (p *Partition) ProduceAnySize(batch []byte, acks int16, tag int, sink ProduceSink) {
	cfg := *p.config.Load()
	cfg.MaxMessageBytes, cfg.MaxDecompressedBytes = record.MaxBytes, record.MaxBytes
	p.produceWith(&cfg, AnyEpoch, batch, acks, tag, sink)
}

// ProduceWithRoom is Produce, but a max.message.bytes from usual up to room counts as room. It is
// for protocols that promise messages of the usual size, and do not count what a batch adds to them.
func (p *Partition) ProduceWithRoom(usual, room int, batch []byte, acks int16, tag int, sink ProduceSink) {
	cfg := *p.config.Load()
	if cfg.MaxMessageBytes >= usual {
		cfg.MaxMessageBytes = max(cfg.MaxMessageBytes, room)
	}
	p.produceWith(&cfg, AnyEpoch, batch, acks, tag, sink)
}

func (p *Partition) produceWith(cfg *Config, epoch int32, batch []byte, acks int16, tag int, sink ProduceSink) {
	if err := p.produce(cfg, epoch, batch, acks, tag, sink); err != nil {
		p.refuse(err, tag, sink)
	}
}

// refuse answers a batch that was not proposed.
func (p *Partition) refuse(err error, tag int, sink ProduceSink) {
	r := p.failure(err)
	r.NotStored = true
	sink.Produced(tag, r)
	sink.Released(tag)
}

func (p *Partition) failure(err error) ProduceResult {
	return ProduceResult{
		BaseOffset: -1, LogAppendTime: -1, LogStartOffset: p.logStart.Load(),
		LeaderEpoch: p.epoch.Load(), Err: err,
	}
}

func (p *Partition) produce(cfg *Config, epoch int32, batch []byte, acks int16, tag int, sink ProduceSink) error {
	// Cheap refusals come before the checksum.
	if err := p.refusal(cfg, acks); err != nil {
		return err
	}
	pd := &pending{partition: p, acks: acks, tag: tag, sink: sink, base: -1, appendTime: -1}
	batch, err := p.prepare(cfg, batch, pd)
	if err != nil {
		return err
	}
	return p.propose(epoch, batch, pd)
}

// Refusal returns why a batch with acks=all would be refused now, whatever is in it, or
// nil if it would not.
func (p *Partition) Refusal() error {
	if err := p.refusal(p.config.Load(), AcksAll); err != nil {
		return err
	}
	if err := (*p.group.Load()).Refusal(); err != nil {
		return proposeError(err)
	}
	return nil
}

func (p *Partition) refusal(cfg *Config, acks int16) error {
	if _, err := p.writable(); err != nil {
		return err
	}
	if n := p.tooFewInSync(acks); n > 0 {
		return protocol.Errorf(kerr.NotEnoughReplicas, "%d of %d replicas are in sync, min.insync.replicas is %d", n, p.replicas.Load(), cfg.MinInsyncReplicas)
	}
	return nil
}

// tooFewInSync returns how many replicas are in sync if that is too few for a request with such
// acks, or 0 if they are enough.
func (p *Partition) tooFewInSync(acks int16) int {
	if n := int(p.inSync.Load()); acks == AcksAll && n < p.MinInSync() {
		return n
	}
	return 0
}

// prepare checks the batch and makes it final. After this only base offset and leader epoch
// change.
func (p *Partition) prepare(cfg *Config, batch []byte, pd *pending) ([]byte, error) {
	if len(batch) > cfg.MaxMessageBytes && !cfg.Recompress {
		return nil, protocol.Errorf(kerr.MessageTooLarge, "the batch has %d bytes, and max.message.bytes is %d", len(batch), cfg.MaxMessageBytes)
	}
	h, err := record.Validate(batch)
	if err != nil {
		return nil, err
	}
	if h.BaseOffset != 0 {
		return nil, protocol.Errorf(kerr.InvalidRecord, "the batch's base offset is %d: a producer's is 0", h.BaseOffset)
	}
	if h.TimestampType() == record.LogAppendTime {
		return nil, protocol.Errorf(kerr.InvalidTimestamp, "the batch says LogAppendTime, which only brokers set")
	}
	nowMillis := p.now().UnixMilli()
	if batch, err = decoded(cfg, batch, &h, nowMillis); err != nil {
		return nil, err
	}
	if len(batch) > cfg.MaxMessageBytes {
		return nil, protocol.Errorf(kerr.MessageTooLarge, "the batch has %d bytes, and max.message.bytes is %d", len(batch), cfg.MaxMessageBytes)
	}
	if cfg.LogAppendTime {
		record.SetLogAppendTime(batch, nowMillis)
		pd.appendTime = nowMillis
	}
	pd.header, err = record.ParseHeader(batch)
	return batch, err
}

// decodes bounds how many batches are decoded at once in this process: each may
// take tens of megabytes, and more at once would be no faster.
var decodes = make(chan struct{}, min(4, runtime.GOMAXPROCS(0)))

// Batches of so few records, or of records so large on average, have the head of
// each looked at: next to their checksum, and all else that a batch costs, that is
// little. With more and smaller ones it takes longer than the checksum.
const (
	fewRecords       = 100
	largeRecordBytes = 1 << 10
)

// decoded does what the records have to be looked at for.
func decoded(cfg *Config, batch []byte, h *record.Header, nowMillis int64) ([]byte, error) {
	// Clients in use leave the latest time out, or give the last record's: who
	// looks for a time would pass the batch by.
	most := max(fewRecords, len(batch)/largeRecordBytes)
	if !cfg.LogAppendTime && h.Codec() == record.None && h.Records > 1 && int(h.Records) <= most {
		if latest, ok := record.LatestTimestamp(batch, h); ok {
			correctLatest(batch, h, latest)
		}
	}
	recompress := cfg.Recompress && h.Codec() != cfg.Codec
	untold := !cfg.LogAppendTime && h.Records > 1 && h.MaxTimestamp < h.BaseTimestamp
	late := !cfg.LogAppendTime && isLate(cfg, max(h.MaxTimestamp, h.BaseTimestamp), nowMillis)
	early := !cfg.LogAppendTime && cfg.TimestampBeforeMaxMillis != math.MaxInt64 // some record may be
	if h.Codec() != record.None && (recompress || untold || cfg.Compact || late || early) {
		decodes <- struct{}{}
		defer func() { <-decodes }()
	}
	limits := record.Limits{MaxDecompressedBytes: cfg.MaxDecompressedBytes}
	check := record.Check{Keys: cfg.Compact}
	if untold || late || cfg.Compact && !recompress {
		sum, err := record.CheckRecords(batch, limits, check)
		if err != nil {
			return nil, namingRecords(err, cfg, batch, h, nowMillis, limits)
		}
		if !cfg.LogAppendTime {
			correctLatest(batch, h, sum.MaxTimestamp)
		}
	}
	if late || early {
		if err := refusedRecords(cfg, batch, h, nowMillis, limits); err != nil {
			return nil, err
		}
	}
	if recompress {
		out, err := record.Recompress(batch, cfg.Codec, cfg.CodecLevel, limits, check)
		return out, namingRecords(err, cfg, batch, h, nowMillis, limits)
	}
	return batch, nil
}

func correctLatest(batch []byte, h *record.Header, latest int64) {
	if h.MaxTimestamp != latest {
		h.MaxTimestamp = latest
		record.SetMaxTimestamp(batch, latest)
	}
}

// propose checks the producer's sequence and queues the batch, both under one
// lock: the order of checks is the order in the log.
func (p *Partition) propose(epoch int32, batch []byte, pd *pending) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proposeLocked(epoch, batch, pd)
}

// proposeLocked is propose for callers that hold mu.
func (p *Partition) proposeLocked(epoch int32, batch []byte, pd *pending) error {
	term, err := p.writableIn(epoch)
	if err != nil {
		return err
	}
	if p.isMirror() {
		return errMirror
	}
	pd.term = term
	if pd.header.HasProducer() {
		if done, err := p.admit(epoch, batch, pd); done || err != nil {
			return err
		}
	}
	if err := p.askAdmissions(batch, pd); err != nil {
		return err
	}
	if err := p.proposeBatch(batch, pd); err != nil {
		pd.endAdmission(none)
		return err
	}
	if pd.header.HasProducer() {
		p.mu.producers.begin(pd)
		p.capProducers()
	}
	return nil
}

// admit checks a producer's batch. done says that it is not to be proposed now: it was seen
// before, or it waits for the coordinator of its transaction. The caller holds mu.
func (p *Partition) admit(epoch int32, batch []byte, pd *pending) (done bool, err error) {
	h, producers := &pd.header, &p.mu.producers
	if isTickProducer(h.ProducerID) {
		return false, producers.checkTick(epoch, h)
	}
	transactional := h.IsTransactional()
	if transactional && epoch != AnyEpoch {
		return false, producers.checkEpoch(h)
	}
	if transactional && h.BaseSequence < 0 {
		return false, protocol.Errorf(kerr.InvalidRecord, "producer id %d with base sequence %d", h.ProducerID, h.BaseSequence)
	}
	if transactional && !pd.verified && p.awaitVerification(batch, pd) {
		return true, nil
	}
	known, err := producers.check(h)
	if err != nil {
		return false, err
	}
	if known.found {
		return true, p.answerDuplicate(known, pd)
	}
	if transactional {
		return p.admitTransactional(batch, pd)
	}
	if pr := producers.byID[h.ProducerID]; pr != nil && pr.opened() {
		return false, protocol.Errorf(kerr.InvalidTxnState, "producer %d has an open transaction, and the batch is not part of it", h.ProducerID)
	}
	return false, producers.checkBeginning(h, p.now().UnixMilli())
}

// proposeError returns the error for a client whose batch was not proposed.
func proposeError(err error) error {
	var known *protocol.Error
	switch {
	case errors.As(err, &known):
		return known
	case errno.Is(err, syscall.ENOSPC):
		return protocol.Errorf(kerr.KafkaStorageError, "%v", err)
	}
	return protocol.Errorf(kerr.NotLeaderForPartition, "%v", err)
}

// capProducers forgets the producers that were silent for longest, if there are far too many. The
// caller holds mu.
func (p *Partition) capProducers() {
	if cfg := p.config.Load(); cfg.MaxProducers > 0 && len(p.mu.producers.byID)-p.mu.producers.reserved > 2*cfg.MaxProducers {
		p.mu.producers.expire(p.now().UnixMilli(), cfg.ProducerExpiration, cfg.MaxProducers)
	}
}

// duplicateSink is a ProduceSink that learns, before its result, that the log already has its batch.
type duplicateSink interface{ NoteDuplicate() }

// mostDuplicates bounds how often the same batch waits for its commit: a client
// that gave up one request sends another, for as long as that takes.
const mostDuplicates = 8

// answerDuplicate answers a batch that is in the log already, in the same way as the first time.
// If the first one is still on its way, the answer waits for it. Nobody needs the bytes of the
// second one.
func (p *Partition) answerDuplicate(known knownBatch, pd *pending) error {
	if sink, wants := pd.sink.(duplicateSink); wants {
		sink.NoteDuplicate()
	}
	if first := known.inFlight; first != nil {
		if len(first.duplicates) == mostDuplicates {
			return protocol.Errorf(kerr.RequestTimedOut, "the same batch was sent %d times and is not acknowledged yet", 1+mostDuplicates)
		}
		first.duplicates = append(first.duplicates, duplicate{pd.acks, pd.tag, pd.sink})
	} else {
		r := p.failure(nil)
		r.BaseOffset = known.committed.offset
		if p.config.Load().LogAppendTime {
			r.LogAppendTime = known.committed.timestamp
		}
		pd.sink.Produced(pd.tag, r)
	}
	pd.release()
	return nil
}

// answer gives the outcome of pd, and of those that wait for the same batch,
// each once. Where it is not final yet those who asked for all acknowledgements
// wait on.
func (p *Partition) answer(pd *pending, err error, final bool) {
	r := p.failure(err)
	if r.NotStored = pd.notStored; err == nil {
		r.BaseOffset, r.LogAppendTime = pd.base, pd.appendTime
	}
	if !pd.answered {
		pd.answered = true
		pd.sink.Produced(pd.tag, r)
		pd.sink = nil // the request may be long gone when the batch is committed
	}
	waiting := pd.duplicates[:0]
	for _, d := range pd.duplicates {
		if !final && d.acks == AcksAll {
			waiting = append(waiting, d)
			continue
		}
		d.sink.Produced(d.tag, r)
	}
	clear(pd.duplicates[len(waiting):])
	pd.duplicates = waiting
}
