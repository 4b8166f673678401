package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// Steady says how the workers of a run with slow jobs behave. The zero value is the right way; the
// fields plant faults.
type Steady struct {
	Unpaced bool // they say that they pace themselves, and ask for 500 jobs
	Silent  bool // they give jobs back without saying that they have not started them
}

// Times of a run with slow jobs.
const (
	steadyLock  = 8 * time.Second
	steadyJob   = 3 * time.Second // at least
	steadyBurst = 6 * time.Second // between two bursts
)

// steadyWorker works on one slow job after the other, and keeps it whatever happens to the brokers:
// it renews the lock at whoever leads. Like Kafka's clients it asks for 500 jobs.
type steadyWorker struct {
	Steady
	w      *workload
	client *Client
	rng    *rand.Rand
	topic  *Topic
	id     string
	lives  int

	node  int32 // that leads, as far as it knows
	conn  *conn // of its session; nil: it has none
	epoch int32
}

func (k *steadyWorker) note(e history.Event) {
	e.Queue, e.Client, e.End = k.topic.group(), k.client.Number, k.w.history.Now()
	k.w.events.Add(e)
}

func (k *steadyWorker) run(ctx context.Context) {
	defer k.client.Close()
	k.client.abort = true
	for k.restart(); wait.For(ctx, 50*time.Millisecond); {
		hand, member := k.take(ctx), k.id
		for _, j := range hand {
			if k.id == member {
				k.work(ctx, j)
			}
		}
	}
}

// restart has the worker go on as another member.
func (k *steadyWorker) restart() {
	k.lives++
	k.id, k.conn = fmt.Sprintf("steady-%d-%d", k.client.Number, k.lives), nil
}

// work gives a job back, or works on it and accepts it.
func (k *steadyWorker) work(ctx context.Context, j job) {
	if k.rng.IntN(4) == 0 {
		k.say(ctx, j, history.Release)
		return
	}
	member := k.id
	for end := time.Now().Add(steadyJob << k.rng.IntN(2)); time.Now().Before(end); {
		if !wait.For(ctx, 500*time.Millisecond) || k.say(ctx, j, history.Renew) == history.Refused || k.id != member {
			return
		}
	}
	for k.say(ctx, j, history.Accept) == history.Unknown && k.id == member && wait.For(ctx, 200*time.Millisecond) {
	}
}

// take fetches jobs.
func (k *steadyWorker) take(ctx context.Context) (hand []job) {
	start := k.w.history.Now()
	p, err := k.fetch(ctx, 500)
	if err != nil {
		k.note(history.Event{Kind: history.FetchFailed, Start: start})
		return nil
	}
	err = eachRecord(p.Records, func(h *record.Header, r *record.Record) error {
		for _, a := range p.AcquiredRecords {
			if j := (job{0, h.RecordOffset(r), history.ParsePayload(r.Value)}); a.FirstOffset <= j.offset && j.offset <= a.LastOffset {
				hand = append(hand, j)
				k.note(history.Event{Kind: history.Delivered, Job: j.value, Stamp: h.RecordTimestamp(r), Number: int64(a.DeliveryCount), Start: start})
			}
		}
		return nil
	})
	if err != nil {
		k.w.complain("%s cannot read its jobs: %v", k.id, err)
	}
	return hand
}

// say sends a verdict, and records what became of it. Refused means that the job is not the worker's.
func (k *steadyWorker) say(ctx context.Context, j job, verdict history.Verdict) history.Outcome {
	e := history.Event{Kind: history.Settled, Job: j.value, Verdict: verdict, Outcome: history.Unknown, Start: k.w.history.Now()}
	ack := kmsg.NewShareFetchRequestTopicPartitionAcknowledgementBatch()
	ack.FirstOffset, ack.LastOffset, ack.AcknowledgeTypes = j.offset, j.offset, []int8{int8(verdict)}
	if e.Open = verdict == history.Release; e.Open && !k.Silent {
		queuewire.NotStarted(&ack.UnknownTags)
	}
	member := k.id
	p, err := k.fetch(ctx, 0, ack)
	switch {
	case k.id != member && verdict == history.Renew: // it has closed its connection, which gives the job up
		e.Verdict, e.Open = history.Release, false
	case err == nil && p.AcknowledgeErrorCode == 0:
		e.Outcome = history.OK
		k.w.made("records worked on", place{k.topic, 0})
	case err == nil && p.AcknowledgeErrorCode == kerr.InvalidRecordState.Code:
		e.Outcome = history.Refused
	}
	if verdict == history.Renew {
		e.Number = int64(steadyLock)
	}
	k.note(e)
	return e.Outcome
}

// fetch sends one request to the leader, and opens a session there first if it has to.
func (k *steadyWorker) fetch(ctx context.Context, records int32, acks ...kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) (p kmsg.ShareFetchResponseTopicPartition, err error) {
	view, err := k.client.leader(ctx, k.topic.Name, 0)
	if err != nil {
		return p, err
	}
	if k.conn == nil || k.node != view.leader || k.conn != k.client.conns[k.node] {
		k.node, k.epoch = view.leader, 0
		if _, err := k.ask(ctx, 0, nil); err != nil {
			return p, err
		}
	}
	return k.ask(ctx, records, acks)
}

func (k *steadyWorker) ask(ctx context.Context, records int32, acks []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) (p kmsg.ShareFetchResponseTopicPartition, err error) {
	req := kmsg.NewPtrShareFetchRequest()
	req.SetVersion(shareFetchVersion)
	req.GroupID, req.MemberID, req.ShareSessionEpoch = new(k.topic.group()), &k.id, k.epoch
	if req.IsRenewAck = len(acks) > 0 && acks[0].AcknowledgeTypes[0] == int8(history.Renew); records > 0 {
		req.MaxWaitMillis, req.MaxBytes = 200, 1<<20
	} else {
		req.MaxBytes = 0
	}
	if req.MaxRecords = records; k.Unpaced {
		queuewire.SelfPaced(&req.UnknownTags)
	}
	req.Topics = []kmsg.ShareFetchRequestTopic{{
		TopicID: k.client.topics[k.topic.Name].id, Partitions: []kmsg.ShareFetchRequestTopicPartition{{AcknowledgementBatches: acks}},
	}}
	k.epoch++
	k.w.count(&k.w.requests)
	resp, err := k.client.Ask(ctx, k.node, req, askTimeout)
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() && !errors.Is(err, errNotSent) || ctx.Err() != nil {
		k.restart() // the broker may run, and see the connection close
	}
	if err == nil {
		answer := resp.(*kmsg.ShareFetchResponse)
		for _, t := range answer.Topics {
			p = t.Partitions[0]
		}
		err = errors.Join(kerr.ErrorForCode(answer.ErrorCode), kerr.ErrorForCode(p.ErrorCode))
	}
	if k.conn = k.client.conns[k.node]; err != nil || p.AcknowledgeErrorCode != 0 {
		k.conn = nil
		k.client.moved(k.topic.Name, 0, -1, -1)
	}
	return p, err
}
