package broker

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// Produce (0), versions 3–13; 0–2 are listed and refused (see apis).
//
//	3    record batches of version 2, transactional ids
//	4    KAFKA_STORAGE_ERROR
//	5    log start offset
//	6    the client waits out a throttle
//	7    zstd
//	8    error messages, and which records were wrong (KIP-467)
//	9    flexible
//	10   the current leader beside an error (KIP-951)
//	11   TRANSACTION_ABORTABLE (KIP-890)
//	12   transactions take in partitions by themselves (KIP-890)
//	13   topic ids for names
//
// The batches are handed to their partitions in the order read, on the
// reader's goroutine, without being copied. The first batch of a transaction waits there until
// the coordinator has said that it has the partition. Nothing else waits for that.
//
// With a tagged field of Fanfold's own, the batches are copies for a mirror (internal/mirror/mirrorwire).

const (
	produceZstdVersion     = 7 // the first whose clients may send zstd
	produceLeadersVersion  = 10
	produceTopicIDsVersion = 13
)

// produceCall is a Produce request, from parsing until its answer is written and its
// partitions have finished with it. It receives the results of all its batches.
type produceCall struct {
	srv      *Server
	conn     *conn
	call     *call // nil if acks=0, which gets no answer
	version  int16
	frame    *wire.Buffer // like granted and the request's records, kept until all batches are released
	request  protocol.ProduceRequest
	granted  grant
	deadline time.Time // batches that are still pending then are answered with REQUEST_TIMED_OUT

	answer    protocol.ProduceResponse
	topics    []*cluster.Topic                     // one for each topic in the answer; nil: unknown
	results   []*protocol.ProduceResponsePartition // by tag
	claimed   []atomic.Bool                        // by tag: the partition has its result
	failed    atomic.Bool                          // some partition has an error
	questions []partitionQuestion                  // while batches are handed out

	// pending and read also count the reader, while it hands out batches.
	pending atomic.Int32 // batches without a result
	read    atomic.Int32 // batches whose bytes are still in use
	refs    atomic.Int32 // calls that will still come: two for each batch, and the end of the answer
}

// mostPooledBatches limits the memory that is kept from large requests.
const mostPooledBatches = 4096

var producePool = sync.Pool{New: func() any { return new(produceCall) }}

// startProduce parses a request and gives its batches to their partitions.
func (c *conn) startProduce(k *call, f *wire.Buffer, body []byte) error {
	p := producePool.Get().(*produceCall)
	if err := protocol.ParseProduce(k.header.Version, body, &p.request); err != nil {
		p.recycle()
		f.Free()
		k.finish()
		return badInputf("%v", err)
	}
	p.srv, p.conn, p.frame, p.version = c.srv, c, f, k.header.Version
	p.granted, k.granted = k.granted, grant{}
	p.deadline = k.began.Add(produceTimeout(p.request.TimeoutMillis))
	batches := int32(p.layOut())
	p.pending.Store(batches + 1)
	p.read.Store(batches + 1)
	p.refs.Store(2*batches + 1)
	if p.request.Acks == partition.AcksNone {
		k.finish()
	} else {
		p.call, k.answer, k.produce = k, p, p
		k.producedBytes = len(body)
		c.push(k)
		c.srv.produces.Add(1)
	}
	p.handOut()
	p.verify()
	p.doneReading()
	if p.pending.Add(-1) == 0 {
		p.complete(byReader)
	}
	return nil
}

// produceTimeout returns how long a request waits for its acknowledgement. If millis is not
// positive, the request has set no time.
func produceTimeout(millis int32) time.Duration {
	if millis <= 0 {
		return longestWait
	}
	return min(time.Duration(millis)*time.Millisecond, longestWait)
}

// layOut creates the answer's topics and partitions, in the order of the request, and
// numbers the batches.
func (p *produceCall) layOut() (batches int) {
	p.results, p.topics = p.results[:0], p.topics[:0]
	p.answer.Endpoints = p.answer.Endpoints[:0]
	topics := p.answer.Topics[:0]
	for i := range p.request.Topics {
		asked := &p.request.Topics[i]
		if len(topics) < cap(topics) {
			topics = topics[:len(topics)+1] // this uses the partitions' slice of an earlier request again
		} else {
			topics = append(topics, protocol.ProduceResponseTopic{})
		}
		t := &topics[i]
		t.Name, t.ID, t.Partitions = asked.Name, asked.ID, t.Partitions[:0]
		for j := range asked.Partitions {
			t.Partitions = append(t.Partitions, protocol.ProduceResponsePartition{
				Index: asked.Partitions[j].Index, BaseOffset: -1, LogAppendTime: -1, LogStartOffset: -1,
			})
		}
		for j := range t.Partitions {
			p.results = append(p.results, &t.Partitions[j])
		}
	}
	p.answer.Topics = topics
	batches = len(p.results)
	if cap(p.claimed) < batches {
		p.claimed = make([]atomic.Bool, batches)
	}
	p.claimed = p.claimed[:batches]
	for i := range p.claimed {
		p.claimed[i].Store(false)
	}
	return batches
}

// handOut gives each batch to its partition, in the request's order.
func (p *produceCall) handOut() {
	refusal := p.refusal()
	image, may := p.srv.node.Image(), p.conn.access()
	var denied error // of the transactional id
	if id := p.request.TransactionalID; id != nil {
		denied = may.check(acl.Write, acl.TransactionalID, *id)
	}
	tag := 0
	for i := range p.request.Topics {
		asked := &p.request.Topics[i]
		t, err := p.topic(image, &may, asked)
		p.topics = append(p.topics, t)
		switch {
		case denied != nil:
			err = denied
		case refusal != nil && !errors.Is(err, kerr.TopicAuthorizationFailed):
			err = refusal
		}
		for j := range asked.Partitions {
			failure := err
			if failure == nil {
				failure = p.produce(t, &asked.Partitions[j], tag)
			}
			if failure != nil {
				p.Produced(tag, partition.ProduceResult{BaseOffset: -1, LogAppendTime: -1, LogStartOffset: -1, LeaderEpoch: -1, Err: failure})
				p.Released(tag)
			}
			tag++
		}
	}
}

// refusal returns an error if nothing of the request can be accepted.
func (p *produceCall) refusal() error {
	switch p.request.Acks {
	case partition.AcksNone: // its client would not learn of a refusal
	case partition.AcksLeader, partition.AcksAll:
		if !p.conn.buffered.admit(len(p.frame.Data)) {
			return errWaitedTooLong
		}
	default:
		return protocol.Errorf(kerr.InvalidRequiredAcks, "acks is %d; it must be -1 (all), 0 or 1", p.request.Acks)
	}
	return nil
}

// topic finds a topic to which the client may write.
func (p *produceCall) topic(image *cluster.Image, may *access, asked *protocol.ProduceTopic) (t *cluster.Topic, err error) {
	name := asked.Name
	if p.version >= produceTopicIDsVersion {
		if t, err = host.TopicByID(image, asked.ID); err != nil {
			return nil, err
		}
		name = t.Name
	}
	if !may.may(acl.Write, acl.Topic, name) {
		return nil, may.refuse(acl.Write, acl.Topic, name)
	}
	if p.request.Mirror && !may.may(acl.Alter, acl.Topic, name) { // producers have the right to write already
		return nil, may.refuse(acl.Alter, acl.Topic, name)
	}
	if t == nil {
		t, err = host.TopicByName(image, name)
	}
	if err == nil && t.Internal {
		return nil, protocol.Errorf(kerr.InvalidTopicException, "topic %q belongs to the broker: clients cannot write to it", t.Name)
	}
	return t, err
}

// produce gives one batch to its partition. After an error the partition does not have it.
func (p *produceCall) produce(t *cluster.Topic, asked *protocol.ProducePartition, tag int) error {
	r, err := p.srv.host.ReplicaOf(t, asked.Index)
	if err != nil {
		return err
	}
	if !r.Serving() {
		p.conn.awaitServing(t, asked.Index, r)
	}
	if len(asked.Records) == 0 {
		return protocol.Errorf(kerr.InvalidRecord, "there is no record batch")
	}
	if p.version < produceZstdVersion {
		if h, err := record.ParseHeader(asked.Records); err == nil && h.Codec() == record.Zstd {
			return protocol.Errorf(kerr.UnsupportedCompressionType, "zstd needs version %d of Produce or a later one, and this is version %d", produceZstdVersion, p.version)
		}
	}
	if !p.request.Mirror {
		r.Produce(asked.Records, p.request.Acks, tag, p)
		return nil
	}
	mirror, err := node.AsMirror(r)
	if err == nil {
		mirror.ProduceCopy(asked.Records, tag, p)
	}
	return err
}

// Produced gets the result of a batch (partition.ProduceSink).
func (p *produceCall) Produced(tag int, r partition.ProduceResult) {
	defer p.unref()
	if p.claimed[tag].Swap(true) {
		return // it was already answered with REQUEST_TIMED_OUT
	}
	p.setResult(tag, r)
	if p.pending.Add(-1) == 0 {
		p.complete(byCallback)
	}
}

func (p *produceCall) setResult(tag int, r partition.ProduceResult) {
	out := p.results[tag]
	out.LogStartOffset = r.LogStartOffset
	if r.Err == nil {
		out.BaseOffset, out.LogAppendTime = r.BaseOffset, r.LogAppendTime
		return
	}
	p.failed.Store(true)
	out.Code, out.Message = protocol.ErrorOf(r.Err)
	out.Records = protocol.RecordErrors(r.Err)
	p.srv.metrics.failed(out.Code)
}

// Released says that a batch's bytes are no longer used (partition.ProduceSink).
func (p *produceCall) Released(int) {
	p.doneReading()
	p.unref()
}

// doneReading frees the request's bytes and their budget when all batches are in their logs
// or never will be. The answer may come much later, or may already have been sent because
// the time was over.
func (p *produceCall) doneReading() {
	if p.read.Add(-1) > 0 {
		return
	}
	p.request.Reset()
	p.frame.Free()
	p.frame = nil
	p.srv.release(&p.granted)
}

// unref frees the call when nobody needs it any more.
func (p *produceCall) unref() {
	if p.refs.Add(-1) == 0 {
		p.recycle()
	}
}

func (p *produceCall) recycle() {
	if cap(p.results) > mostPooledBatches {
		return
	}
	p.request.Reset()
	clear(p.topics)
	p.srv, p.conn, p.call, p.frame = nil, nil, nil, nil
	p.failed.Store(false)
	producePool.Put(p)
}

// complete is called once, when all batches have their results.
func (p *produceCall) complete(by completer) {
	if p.call != nil {
		if !p.failed.Load() {
			p.conn.complete(p.call, by)
		} else if !p.confirm() {
			p.refuse(by)
		}
		return
	}
	if p.failed.Load() {
		// With acks=0 there is no answer. The client only notices that the connection ends.
		p.srv.badInput(p.conn.nc.RemoteAddr().String(), "connection closed: a produce with acks=0 failed: "+p.firstError())
		p.conn.stopReading()
	}
	p.unref()
}

func (p *produceCall) firstError() string {
	for _, r := range p.results {
		if r.Code != 0 {
			return kerr.ErrorForCode(r.Code).Error() + " " + r.Message
		}
	}
	return ""
}

// expire handles a request whose timeout has passed. Batches without a result get
// REQUEST_TIMED_OUT; they may still be appended. It reports whether the answer is complete
// now.
func (p *produceCall) expire(now time.Time) bool {
	if now.Before(p.deadline) {
		return false
	}
	expired := int32(0)
	for tag := range p.claimed {
		if !p.claimed[tag].Swap(true) {
			p.setResult(tag, partition.ProduceResult{
				BaseOffset: -1, LogAppendTime: -1, LogStartOffset: -1, LeaderEpoch: -1,
				Err: protocol.Errorf(kerr.RequestTimedOut, "not acknowledged within %d ms; it may still be appended", p.request.TimeoutMillis),
			})
			expired++
		}
	}
	return expired > 0 && p.pending.Add(-expired) == 0
}

// refuse sends an answer with errors. It may wait first, because the leader's name helps
// the client more.
func (p *produceCall) refuse(by completer) {
	if !p.srv.leaders.hold(p) {
		p.conn.complete(p.call, by)
	}
}

// confirm replaces errors that may be outdated, and then sends the answer. It returns false
// if there are none.
func (p *produceCall) confirm() bool {
	var ahead []*protocol.ProduceResponsePartition
	var of []replication.GroupID
	for i, t := range p.topics {
		for j := range p.answer.Topics[i].Partitions {
			if out := &p.answer.Topics[i].Partitions[j]; t != nil && isAhead(out.Code) {
				ahead, of = append(ahead, out), append(of, replication.GroupID{Topic: t.ID, Partition: out.Index})
			}
		}
	}
	if len(of) == 0 {
		return false
	}
	p.srv.node.Confirm(of, func(leads []bool) {
		for i, out := range ahead {
			if !leads[i] {
				out.Code, out.Message = protocol.ErrorOf(host.ErrOutdated)
				out.Records = nil
			}
		}
		p.refuse(byCallback)
	})
	return true
}

// leaderless reports whether the answer refuses a partition because this node does not lead
// it, while no other leader is known.
func (p *produceCall) leaderless() bool {
	if p.version < produceLeadersVersion {
		return false
	}
	leaderless := false
	for i, t := range p.topics {
		for j := range p.answer.Topics[i].Partitions {
			out := &p.answer.Topics[i].Partitions[j]
			if t == nil || out.Code != kerr.NotLeaderForPartition.Code {
				continue
			}
			if p.srv.serves(t, out.Index) {
				return false
			}
			leaderless = leaderless || !p.srv.ledElsewhere(t, out.Index)
		}
	}
	return leaderless
}

// nameLeaders adds the leaders of partitions that this node does not lead (KIP-951).
func (p *produceCall) nameLeaders() {
	if !p.failed.Load() || p.version < produceLeadersVersion {
		return
	}
	for i, t := range p.topics {
		for j := range p.answer.Topics[i].Partitions {
			out := &p.answer.Topics[i].Partitions[j]
			if t == nil || out.Code != kerr.NotLeaderForPartition.Code {
				continue
			}
			if out.CurrentLeader = p.srv.currentLeader(t, out.Index); out.CurrentLeader != nil {
				p.answer.Endpoints = p.conn.endpoints(p.answer.Endpoints, out.CurrentLeader)
			}
		}
	}
}

// send writes the answer.
func (p *produceCall) send(w *answerWriter, k *call) (err error) {
	p.nameLeaders()
	p.answer.ThrottleMillis = k.throttleMillis
	w.buf, err = protocol.AppendProduceResponse(w.buf, k.header, &p.answer)
	return err
}

// drop releases what the answer holds.
func (p *produceCall) drop() {
	p.srv.produces.Add(-1)
	p.unref()
}
