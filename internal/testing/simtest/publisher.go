package simtest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// publisher publishes the jobs of one topic in a run with an operator. It sends each job once, so
// each is at most one record.
type publisher struct {
	o      *operator
	client *Client
	rng    *rand.Rand
	queues []*operatedQueue // of the topic
	number uint32
	jobs   uint64
}

// deadLetterBytes is the max.message.bytes of the troubled queue's dead-letter topic.
const deadLetterBytes = 1000

func (o *operator) newPublisher(q *operatedQueue) *publisher {
	return &publisher{o: o, client: o.w.newClient(), rng: o.w.derive(), queues: o.groupsOf(q), number: o.w.newProducer()}
}

func (p *publisher) run(ctx context.Context) {
	defer p.client.Close()
	for wait.For(ctx, p.pause()) {
		jobs, err := p.publish(ctx, false)
		p.note(jobs, outcomeOf(err == nil))
	}
}

func (p *publisher) pause() time.Duration {
	if p.o.steady != nil {
		return steadyBurst
	}
	return time.Duration(p.rng.ExpFloat64() * float64(150*time.Millisecond))
}

// publishLater publishes the one job that is for a time after the run. There is no fault yet, so an
// attempt that fails has written nothing.
func (p *publisher) publishLater(ctx context.Context) error {
	defer p.client.Close()
	for {
		jobs, err := p.publish(ctx, true)
		if err == nil {
			p.note(jobs, history.OK)
		}
		if err == nil || !wait.For(ctx, 50*time.Millisecond) {
			return err
		}
	}
}

func (p *publisher) note(jobs []history.Event, outcome history.Outcome) {
	for _, q := range p.queues {
		for _, e := range jobs {
			e.Outcome, e.Open = outcome, e.Open && q.troubled // other groups ignore delays
			p.o.note(q, e)
		}
	}
}

// publish sends one batch, and returns the jobs in it.
func (p *publisher) publish(ctx context.Context, later bool) ([]history.Event, error) {
	q := p.queues[0]
	number := p.rng.Int32N(q.Partitions)
	view, err := p.client.leader(ctx, q.Name, number)
	if err != nil {
		return nil, err
	}
	batch, jobs := p.batch(number, later)
	id := p.client.topics[q.Name].id
	for i := range jobs {
		jobs[i].Start, jobs[i].TopicID = p.o.w.history.Now(), id
	}
	if err = p.send(ctx, view.leader, id, number, batch); err != nil {
		p.client.moved(q.Name, number, -1, -1)
	}
	return jobs, err
}

// batch returns a batch for a partition, and the jobs in it. With later, the first is for a later time.
func (p *publisher) batch(partition int32, later bool) ([]byte, []history.Event) {
	q := p.queues[0]
	if q.troubled && p.o.poison.CompareAndSwap(true, false) {
		return poisonBatch(), nil
	}
	b, err := record.NewBuilder(record.None, 0)
	if err != nil {
		panic(fmt.Sprintf("simtest: %v", err))
	}
	var jobs []history.Event
	count := 1 + p.rng.IntN(4)
	if p.o.steady != nil {
		count += 3
	}
	for range count {
		p.jobs++
		e := history.Event{Kind: history.Published, Job: history.ValueOf(p.number, p.jobs), Stamp: time.Now().UnixMilli()}
		e.Key = fmt.Sprintf("customer-%d-%d", partition, p.rng.IntN(12))
		if p.rng.IntN(4) == 0 {
			e.Key = e.Job.String()
		}
		var headers []record.RecordHeader
		size := history.MinPayloadBytes
		switch {
		case !q.troubled:
		case later && len(jobs) == 0:
			e.Key, e.Open = e.Job.String(), true
			headers = []record.RecordHeader{{Key: []byte(headerAfter), Value: strconv.AppendInt(nil, (300 * 24 * time.Hour).Milliseconds(), 10)}}
		case p.o.large.Load() && p.rng.IntN(4) == 0:
			size = 2 * deadLetterBytes
		}
		b.Append(e.Stamp, []byte(e.Key), history.AppendPayload(nil, e.Job, size), headers)
		jobs = append(jobs, e)
	}
	batch, err := b.Build(nil)
	if err != nil {
		panic(fmt.Sprintf("simtest: build batch: %v", err))
	}
	return batch, jobs
}

// poisonBatch returns a batch that has the right checksum and does not decompress.
func poisonBatch() []byte {
	const checksum, attributes = 17, 21
	b, err := record.NewBuilder(record.Gzip, 0)
	var batch []byte
	if err == nil {
		b.Append(time.Now().UnixMilli(), nil, []byte("poison"), nil)
		batch, err = b.Build(nil)
	}
	if err != nil {
		panic(fmt.Sprintf("simtest: build batch: %v", err))
	}
	copy(batch[record.HeaderBytes:], "this is not gzip")
	binary.BigEndian.PutUint32(batch[checksum:], crc32.Checksum(batch[attributes:], crc32.MakeTable(crc32.Castagnoli)))
	return batch
}

// withoutPoison returns the batches that can be decoded.
func withoutPoison(batches []byte) (good []byte) {
	for len(batches) > 0 {
		h, err := record.ParseHeader(batches)
		if err != nil || len(batches) < h.Bytes() {
			break
		}
		if h.Codec() != record.Gzip {
			good = append(good, batches[:h.Bytes()]...)
		}
		batches = batches[h.Bytes():]
	}
	return append(good, batches...)
}

// send names the topic by its id, so that it is known which topic of that name has the jobs.
func (p *publisher) send(ctx context.Context, node int32, topic [16]byte, partition int32, batch []byte) error {
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(produceByIDVersion)
	req.Acks, req.TimeoutMillis = -1, int32(askTimeout/time.Millisecond)
	req.Topics = []kmsg.ProduceRequestTopic{{TopicID: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}}}
	p.o.w.count(&p.o.w.requests)
	resp, err := p.client.Ask(ctx, node, req, askTimeout+time.Second)
	if err != nil {
		return err
	}
	for _, t := range resp.(*kmsg.ProduceResponse).Topics {
		return kerr.ErrorForCode(t.Partitions[0].ErrorCode)
	}
	return errors.New("the answer has no topic")
}
