//go:build ci

package scaling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// pod is one worker on a host of its own.
type pod struct {
	*loop
	number    uint32
	node      int32
	keepAlive func()
}

// program is what a pod runs: one job after the other. When ctx ends, it finishes the running job, and
// gives the others back. A prefetch of 0 is as many as the protocol allows.
type program func(p pod, ctx context.Context) error

func (p pod) dialAMQP(methods ...frame.Writer) (*amqpwire.Client, error) {
	nc, err := p.ClientHost(p.number).Dial(p.ctx, p.address(p.node, simtest.AMQPPort))
	if err != nil {
		return nil, err
	}
	c := amqpwire.New(nc)
	if err := errors.Join(c.Open(p.ctx, 0), c.Do(p.ctx, methods...)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// overAMQP runs up to loop.atOnce jobs in parallel.
func (p pod) overAMQP(ctx context.Context) error {
	patient := frame.Table{"x-consumer-timeout": (6 * time.Hour).Milliseconds()}
	consume := amqpwire.Method(frame.BasicConsume).Uint16(0).Short(queue).Short("").Bits(false, p.autoAck).Table(patient)
	c, err := p.dialAMQP(amqpwire.Prefetch(p.prefetch), consume)
	if err != nil {
		return err
	}
	defer c.Close()
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, max(1, p.atOnce))
	for slots <- struct{}{}; ctx.Err() == nil; slots <- struct{}{} {
		r, err := c.Await(ctx, frame.BasicDeliver)
		if err != nil {
			return err
		}
		running.Go(func() {
			p.runJob(nil)
			if tag, _ := r.Delivery(); !p.autoAck {
				c.Send(amqpwire.Ack(tag))
			}
			<-slots
		})
	}
	return nil
}

func (p pod) overBasicGet(ctx context.Context) error {
	c, err := p.dialAMQP()
	if err != nil {
		return err
	}
	defer c.Close()
	for ctx.Err() == nil {
		c.Send(amqpwire.Method(frame.BasicGet).Uint16(0).Short(queue).Bits(p.autoAck))
		r, err := c.Await(ctx, frame.BasicGetOk, frame.BasicGetEmpty)
		if err != nil {
			return err
		}
		if r.Method == frame.BasicGetEmpty {
			wait.For(ctx, 5*time.Second)
			continue
		}
		if p.runJob(nil); !p.autoAck {
			c.Send(amqpwire.Ack(r.Args.Uint64()))
		}
	}
	return nil
}

// batches takes jobs, and settles each of them, until ctx ends.
func batches[Job any](ctx context.Context, p pod, take func() ([]Job, error), settle func(j Job, done bool) error) error {
	for ctx.Err() == nil {
		jobs, err := take()
		if err != nil {
			return err
		}
		for _, j := range jobs {
			run := ctx.Err() == nil
			if run {
				p.runJob(p.keepAlive)
			}
			if err := settle(j, run); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p pod) overHTTP(ctx context.Context) error {
	c := p.NewHTTPClient(p.number)
	defer c.Close()
	post := func(ctx context.Context, verb, body string) ([]httpwire.Job, error) {
		var a httpwire.Answer
		status, err := c.Call(ctx, p.node, http.MethodPost, "/v1/queues/"+queue+"/"+verb, []byte(body), &a)
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("%s: %s", verb, a.Detail)
		}
		return a.Messages, err
	}
	take := func() ([]httpwire.Job, error) {
		return post(ctx, fmt.Sprint("take?wait=20s&max=", cmp.Or(p.prefetch, 100)), "")
	}
	return batches(ctx, p, take, func(j httpwire.Job, done bool) error {
		verb, more := "ack", ""
		if !done {
			verb, more = "nack", `,"not_started":true`
		}
		_, err := post(p.ctx, verb, fmt.Sprintf(`{"receipts":[%q]%s}`, j.Receipt, more))
		return err
	})
}

// overSQS calls through a proxy, so all pods look like one caller.
func (p pod) overSQS(ctx context.Context) error {
	via := &http.Transport{DialContext: p.ClientHost(0).Dialer()}
	defer via.CloseIdleConnections()
	call := func(ctx context.Context, action string, params map[string]any) ([]httpwire.SQSMessage, error) {
		params["QueueUrl"] = queue
		status, a := httpwire.CallSQS(ctx, via, p.SQSURL(p.node), action, params)
		if status != http.StatusOK {
			return nil, fmt.Errorf("%s: status %d, %s", action, status, a.Message)
		}
		return a.Messages, nil
	}
	take := func() ([]httpwire.SQSMessage, error) {
		return call(ctx, "ReceiveMessage", map[string]any{"MaxNumberOfMessages": p.prefetch, "WaitTimeSeconds": 20})
	}
	return batches(ctx, p, take, func(m httpwire.SQSMessage, done bool) error {
		action, params := "DeleteMessage", map[string]any{"ReceiptHandle": m.ReceiptHandle}
		if !done {
			action, params["VisibilityTimeout"] = "ChangeMessageVisibility", 0
		}
		_, err := call(p.ctx, action, params)
		return err
	})
}

// overKafka is a member of the share group, on a single node.
func (p pod) overKafka(ctx context.Context) error {
	member, leave := context.WithCancel(p.ctx)
	left := make(chan error)
	go func() { left <- p.beMember(member) }()
	c, epoch := p.NewClient(p.number), int32(0)
	defer c.Close()
	topic := p.Node(p.node).Local().Image().Topic(queue).ID
	fetch := func(most int32, acks ...kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) (offsets []int64, _ error) {
		req := &kmsg.ShareFetchRequest{
			Version: 2, GroupID: new(queue), MemberID: new(p.name()), ShareSessionEpoch: epoch, ShareAcquireMode: 1,
			MaxWaitMillis: 10_000 * min(most, 1), MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: most, BatchSize: most,
			Topics: []kmsg.ShareFetchRequestTopic{{TopicID: topic, Partitions: []kmsg.ShareFetchRequestTopicPartition{{AcknowledgementBatches: acks}}}},
		}
		epoch++
		answer, err := c.Ask(p.ctx, p.node, req, time.Minute)
		if err != nil {
			return nil, err
		}
		resp := answer.(*kmsg.ShareFetchResponse)
		code := resp.ErrorCode
		for _, t := range resp.Topics {
			code = cmp.Or(code, t.Partitions[0].ErrorCode, t.Partitions[0].AcknowledgeErrorCode)
			for _, r := range t.Partitions[0].AcquiredRecords {
				for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
					offsets = append(offsets, offset)
				}
			}
		}
		return offsets, kerr.ErrorForCode(code)
	}
	p.keepAlive = func() { _, _ = fetch(0) } // if it fails, so does the acknowledgement
	wait.For(ctx, time.Second)               // a client fetches after it has joined
	take := func() ([]int64, error) { return fetch(int32(cmp.Or(p.prefetch, 500))) }
	err := batches(ctx, p, take, func(offset int64, done bool) error {
		const accept, release = 1, 2
		types := []int8{accept}
		if !done {
			types[0] = release
		}
		_, err := fetch(0, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: types})
		return err
	})
	leave()
	return errors.Join(err, <-left)
}

func (p pod) name() string { return fmt.Sprint("pod-", p.number) }

// beMember sends heartbeats, and leaves the group when ctx ends.
func (p pod) beMember(ctx context.Context) error {
	c := p.NewClient(p.number)
	defer c.Close()
	req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: queue, MemberID: p.name(), SubscribedTopicNames: []string{queue}}
	for {
		answer, err := c.Ask(p.ctx, p.node, req, time.Minute)
		if err != nil {
			return err
		}
		resp := answer.(*kmsg.ShareGroupHeartbeatResponse)
		if resp.ErrorCode != 0 || req.MemberEpoch < 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		req.MemberEpoch, req.SubscribedTopicNames = resp.MemberEpoch, nil
		if !wait.For(ctx, 20*time.Second) {
			req.MemberEpoch = -1
		}
	}
}
