package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// worker is a member of a share group. It says of each record what became of it, keeps
// some for too long, and dies now and then with records in hand.
type worker struct {
	w      *workload
	client *Client
	rng    *rand.Rand
	topic  *Topic
	id     string // of the member
	lives  int
	shares map[int32]*shareSession // by node
}

// shareSession is a worker's share session with a node.
type shareSession struct {
	node       int32
	topic      [16]byte
	conn       *conn // it ends with it
	epoch      int32
	partitions []int32
	hand       []job
}

// job is a record that a worker has.
type job struct {
	partition int32
	offset    int64
	value     history.Value // zero: it cannot be read
}

// said is what a worker says of a record.
type said struct {
	job
	verdict history.Verdict
}

func (w *workload) newWorker(t *Topic) *worker {
	k := &worker{w: w, client: w.newClient(), rng: w.derive(), topic: t, shares: map[int32]*shareSession{}}
	k.client.abort = true // what a time-out gave up is not carried out later
	k.die()
	return k
}

// die has the worker go on as another member. What it has in hand is for others.
func (k *worker) die() {
	for node := range k.shares {
		k.client.drop(node)
	}
	clear(k.shares)
	k.lives++
	k.id = fmt.Sprintf("worker-%d-%d", k.client.Number, k.lives)
}

// run works until ctx ends.
func (k *worker) run(ctx context.Context) {
	defer k.client.Close()
	for ctx.Err() == nil {
		if k.rng.IntN(100) == 0 {
			k.die()
		}
		if !k.round(ctx) {
			wait.For(ctx, time.Duration(20+k.rng.IntN(80))*time.Millisecond)
		}
		wait.For(ctx, time.Duration(k.rng.ExpFloat64()*float64(30*time.Millisecond)))
	}
}

// round asks each node that leads partitions for records, and works on them.
func (k *worker) round(ctx context.Context) bool {
	leads, all := map[int32][]int32{}, true
	for number := range k.topic.Partitions {
		view, err := k.client.leader(ctx, k.topic.Name, number)
		if err != nil {
			k.w.count(&k.w.failedAsks)
			all = false
			continue
		}
		leads[view.leader] = append(leads[view.leader], number)
	}
	for _, n := range k.w.cluster.nodes {
		if numbers := leads[n.ID]; len(numbers) > 0 {
			all = k.fetch(ctx, k.session(n.ID, numbers)) && all
		}
	}
	return all
}

// session is the one that reads these partitions of a node.
func (k *worker) session(node int32, partitions []int32) *shareSession {
	s, topic := k.shares[node], k.client.topics[k.topic.Name].id
	if s == nil || s.topic != topic || s.conn != k.client.conns[node] || !slices.Equal(s.partitions, partitions) {
		k.client.drop(node)
		s = &shareSession{node: node, topic: topic, partitions: partitions}
		k.shares[node] = s
	}
	return s
}

// next is the epoch of the session's next request.
func (s *shareSession) next() int32 {
	s.epoch++
	return s.epoch - 1
}

// end forgets a session. Whether what the worker has is still its own is not known.
func (k *worker) end(s *shareSession) {
	k.client.drop(s.node)
	delete(k.shares, s.node)
	for _, number := range s.partitions {
		k.client.moved(k.topic.Name, number, -1, -1)
	}
}

// fetch takes records, says of some at once what became of them, and of others with the
// next fetch.
func (k *worker) fetch(ctx context.Context, s *shareSession) bool {
	group := k.topic.group()
	req := kmsg.NewPtrShareFetchRequest()
	req.SetVersion(shareFetchVersion)
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &group, &k.id, s.next()
	req.MaxWaitMillis, req.MaxBytes, req.MaxRecords = 200, 1<<20, 1+k.rng.Int32N(60)
	req.BatchSize, req.ShareAcquireMode = req.MaxRecords, int8(k.rng.IntN(2))
	t := kmsg.NewShareFetchRequestTopic()
	t.TopicID = s.topic
	var saying []said
	if req.ShareSessionEpoch > 0 {
		saying = k.say(s, false)
	}
	batches := ackBatches(saying)
	for _, number := range s.partitions {
		if req.ShareSessionEpoch > 0 && len(batches[number]) == 0 {
			continue
		}
		p := kmsg.NewShareFetchRequestTopicPartition()
		p.Partition, p.AcknowledgementBatches = number, batches[number]
		t.Partitions = append(t.Partitions, p)
	}
	if len(t.Partitions) > 0 {
		req.Topics = append(req.Topics, t)
	}
	start := k.w.history.Now()
	resp, err := k.ask(ctx, s, req)
	if err == nil {
		err = kerr.ErrorForCode(resp.(*kmsg.ShareFetchResponse).ErrorCode)
	}
	if err != nil {
		k.settled(saying, start, func(int32) error { return err })
		k.failed(s, err)
		return false
	}
	s.conn = k.client.conns[s.node]
	return k.take(s, resp.(*kmsg.ShareFetchResponse), saying, start) && k.work(ctx, s)
}

func (k *worker) ask(ctx context.Context, s *shareSession, req kmsg.Request) (kmsg.Response, error) {
	k.w.count(&k.w.requests)
	resp, err := k.client.Ask(ctx, s.node, req, askTimeout)
	if err != nil {
		k.w.count(&k.w.failedAsks)
	}
	return resp, err
}

// take takes an answer: what became of what the worker said, and new records.
func (k *worker) take(s *shareSession, resp *kmsg.ShareFetchResponse, saying []said, start int64) bool {
	answers, moved := map[int32]error{}, false
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			answers[p.Partition] = kerr.ErrorForCode(p.AcknowledgeErrorCode)
			err := kerr.ErrorForCode(p.ErrorCode)
			if err == nil {
				err = k.deliver(s, p, start)
			}
			if err != nil {
				k.heed(err)
				moved = true
			}
		}
	}
	k.settled(saying, start, func(number int32) error {
		err, ok := answers[number]
		if !ok {
			k.w.complain("the answer to a ShareFetch request lacks %s-%d, which has acknowledgements", k.topic.Name, number)
		}
		return err
	})
	if moved {
		k.end(s)
	}
	return !moved
}

// deliver records the records of an answer.
func (k *worker) deliver(s *shareSession, p *kmsg.ShareFetchResponseTopicPartition, start int64) error {
	counts := map[int64]int16{}
	for _, a := range p.AcquiredRecords {
		for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
			counts[offset] = a.DeliveryCount
		}
	}
	records := p.Records
	if k.topic.Poisoned {
		records = withoutPoison(records)
	}
	err := eachRecord(records, func(h *record.Header, r *record.Record) error {
		offset := h.RecordOffset(r)
		count, ok := counts[offset]
		if !ok {
			return nil
		}
		delete(counts, offset)
		j := job{p.Partition, offset, history.ParsePayload(r.Value)}
		s.hand = append(s.hand, j)
		if k.w.events != nil {
			k.w.events.Add(history.Event{
				Kind: history.Delivered, Queue: k.topic.group(), Client: k.client.Number, Job: j.value,
				TopicID: s.topic, Stamp: h.RecordTimestamp(r), Start: start, End: k.w.history.Now(),
			})
			return nil
		}
		k.w.history.Append(history.Op{
			Kind: history.Deliver, Client: k.client.Number, Topic: k.topic.Name, Partition: p.Partition,
			Offset: offset, To: int64(count), Value: j.value, Start: start,
		})
		return k.checkTime(h, r)
	})
	if k.w.events != nil {
		// These cannot be decoded, or were compacted before a restore took the queue back. If one was
		// needed, the checker misses it.
		for offset := range counts {
			s.hand = append(s.hand, job{p.Partition, offset, 0})
		}
	} else if err == nil && len(counts) > 0 {
		err = fmt.Errorf("%d of the records that it gives are not in its answer", len(counts))
	}
	if err != nil {
		k.w.complain("%s: node %d answers of partition %d: %v", k.id, s.node, p.Partition, err)
	}
	return err
}

// checkTime tells whether a record comes before its time.
func (k *worker) checkTime(h *record.Header, r *record.Record) error {
	for _, x := range r.Headers {
		if string(x.Key) != headerAfter {
			continue
		}
		ms, err := strconv.ParseInt(string(x.Value), 10, 64)
		if err != nil {
			return err
		}
		if early := h.RecordTimestamp(r) + ms - time.Now().UnixMilli(); early > 0 {
			return fmt.Errorf("record %d comes %d ms before its time", h.RecordOffset(r), early)
		}
	}
	return nil
}

// work goes on with what the worker has.
func (k *worker) work(ctx context.Context, s *shareSession) bool {
	switch pick := k.rng.IntN(40); {
	case pick == 0: // it takes too long
		wait.For(ctx, lockTime+time.Duration(k.rng.Int64N(int64(lockTime))))
	case pick < 10: // it says it with the next fetch
		return true
	default:
		wait.For(ctx, time.Duration(k.rng.ExpFloat64()*float64(20*time.Millisecond)))
	}
	for range 2 {
		if saying := k.say(s, k.rng.IntN(8) == 0); len(saying) > 0 && !k.acknowledge(ctx, s, saying) {
			return false
		}
	}
	return true
}

// say decides what became of the records in hand. Those that are renewed stay there, and
// others may: of these the worker says nothing more.
func (k *worker) say(s *shareSession, renew bool) (all []said) {
	var kept []job
	for _, j := range s.hand {
		switch pick := k.rng.IntN(100); {
		case j.value == 0 && k.w.events != nil:
			all = append(all, said{j, history.Reject})
		case renew && pick < 50:
			all, kept = append(all, said{j, history.Renew}), append(kept, j)
		case pick < 80:
			all = append(all, said{j, history.Accept})
		case pick < 93:
			all = append(all, said{j, history.Release})
		case pick < 98:
			all = append(all, said{j, history.Reject})
		}
	}
	s.hand = kept
	return all
}

// ackBatches are acknowledgements as requests have them, by partition.
func ackBatches(all []said) map[int32][]kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch {
	slices.SortFunc(all, func(a, b said) int { return int(a.offset - b.offset) })
	batches := map[int32][]kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{}
	for _, a := range all {
		list := batches[a.partition]
		if n := len(list); n > 0 && list[n-1].LastOffset == a.offset-1 {
			list[n-1].LastOffset++
			list[n-1].AcknowledgeTypes = append(list[n-1].AcknowledgeTypes, int8(a.verdict))
			continue
		}
		b := kmsg.NewShareFetchRequestTopicPartitionAcknowledgementBatch()
		b.FirstOffset, b.LastOffset, b.AcknowledgeTypes = a.offset, a.offset, []int8{int8(a.verdict)}
		batches[a.partition] = append(list, b)
	}
	return batches
}

// acknowledge says what became of records, and waits until that is taken.
func (k *worker) acknowledge(ctx context.Context, s *shareSession, saying []said) bool {
	group := k.topic.group()
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.SetVersion(shareAcknowledgeVersion)
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &group, &k.id, s.next()
	req.IsRenewAck = slices.ContainsFunc(saying, func(a said) bool { return a.verdict == history.Renew })
	t := kmsg.NewShareAcknowledgeRequestTopic()
	t.TopicID = s.topic
	batches := ackBatches(saying)
	for _, number := range s.partitions {
		if len(batches[number]) == 0 {
			continue
		}
		p := kmsg.NewShareAcknowledgeRequestTopicPartition()
		p.Partition = number
		for _, from := range batches[number] {
			b := kmsg.NewShareAcknowledgeRequestTopicPartitionAcknowledgementBatch()
			b.FirstOffset, b.LastOffset, b.AcknowledgeTypes = from.FirstOffset, from.LastOffset, from.AcknowledgeTypes
			if k.rng.IntN(4) == 0 {
				queuewire.Delay(&b.UnknownTags, time.Duration(k.rng.IntN(500))*time.Millisecond)
				queuewire.Lock(&b.UnknownTags, time.Duration(k.rng.IntN(8))*time.Second)
				queuewire.Reason(&b.UnknownTags, "no such customer")
			}
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, b)
		}
		t.Partitions = append(t.Partitions, p)
	}
	req.Topics = append(req.Topics, t)
	start := k.w.history.Now()
	resp, err := k.ask(ctx, s, req)
	if err == nil {
		err = kerr.ErrorForCode(resp.(*kmsg.ShareAcknowledgeResponse).ErrorCode)
	}
	if err != nil {
		k.settled(saying, start, func(int32) error { return err })
		k.failed(s, err)
		return false
	}
	answers := map[int32]error{}
	for _, t := range resp.(*kmsg.ShareAcknowledgeResponse).Topics {
		for _, p := range t.Partitions {
			answers[p.Partition] = kerr.ErrorForCode(p.ErrorCode)
		}
	}
	k.settled(saying, start, func(number int32) error { return answers[number] })
	return true
}

// settled records what became of what the worker said.
func (k *worker) settled(all []said, start int64, answer func(partition int32) error) {
	told := map[int32]bool{}
	for _, a := range all {
		err := answer(a.partition)
		op := history.Op{
			Kind: history.Settle, Client: k.client.Number, Topic: k.topic.Name, Partition: a.partition,
			Offset: a.offset, To: int64(a.verdict), Start: start,
		}
		switch {
		case err == nil:
			k.w.made("records worked on", place{k.topic, a.partition})
		case errors.Is(err, errNotSent), errors.Is(err, kerr.InvalidRecordState), sessionOver(err):
			op.Outcome = history.Refused
		default:
			op.Outcome = history.Unknown
		}
		if k.w.events != nil {
			k.w.events.Add(history.Event{
				Kind: history.Settled, Queue: k.topic.group(), Client: op.Client, Job: a.value, Verdict: a.verdict,
				Outcome: op.Outcome, Start: start, End: k.w.history.Now(),
			})
		} else {
			k.w.history.Append(op)
		}
		if _, isCode := errors.AsType[*kerr.Error](err); isCode && !told[a.partition] {
			told[a.partition] = true
			k.heed(err)
		}
	}
}

func sessionOver(err error) bool {
	return errors.Is(err, kerr.ShareSessionNotFound) || errors.Is(err, kerr.InvalidShareSessionEpoch)
}

// failed takes a request that was refused, or has no answer.
func (k *worker) failed(s *shareSession, err error) {
	if _, isCode := errors.AsType[*kerr.Error](err); isCode {
		k.heed(err)
	}
	k.end(s)
}

// heed complains of errors that no worker may get.
func (k *worker) heed(err error) {
	if kerr.IsRetriable(err) || errors.Is(err, kerr.InvalidRecordState) || sessionOver(err) {
		k.w.refused(err)
		return
	}
	k.w.complain("a worker of %s is told: %v", k.topic.Name, err)
}
