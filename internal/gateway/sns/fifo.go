package sns

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	dedupWindow = 5 * time.Minute
	// copyLease is how long a message's group waits if the node that copies it dies.
	copyLease = 20 * time.Second
	// resumeEvery is how often a node looks for what a dead node has left. A long poll would take the
	// jobs away from their publishers, which want to see them delivered.
	resumeEvery = 10 * time.Second
	// awaitCopy is how long a publish waits for its subscribed queues. Its message is safe before.
	awaitCopy = 2 * time.Second

	// messageHeader has a message as JSON, but for its text and its group: these are the record's value and key.
	messageHeader = "aws.sns.message"
)

var copyBackoff = wait.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}

// queueConfigs returns the configs of the queue of this FIFO topic.
func (t *topic) queueConfigs() map[string]string {
	scope := "queue"
	if t.Attributes[throughputScope] == "MessageGroup" {
		scope = "key"
	}
	return map[string]string{setting.Order: "key", setting.DedupWindow: strconv.FormatInt(dedupWindow.Milliseconds(), 10), setting.DedupScope: scope}
}

// number gives a message the ids that follow from its place in the topic's queue. A duplicate gets those of the first.
func (m *message) number(t *topic, offset int64) {
	m.sequence = fmt.Sprintf("1%019d", t.FirstSequence+offset)
	m.id = t.idOf(m.sequence)
}

// sendInOrder stores messages in the topic's queue, and has them copied.
func (g *Gateway) sendInOrder(ctx context.Context, pass queueapi.Pass, t *topic, messages []*message, routes []*route) error {
	if len(messages) == 0 {
		return nil
	}
	for _, r := range routes {
		for _, m := range r.messages {
			m.To = append(m.To, r.to.id())
		}
	}
	records := make([]queueapi.Message, len(messages))
	for i, m := range messages {
		records[i] = queueapi.Message{
			Key: []byte(m.group), Value: []byte(m.textFor(protocolSQS)), ID: []byte(m.DedupID),
			Headers: []queueapi.Header{{Key: []byte(messageHeader), Value: []byte(encode(m))}},
		}
	}
	e := g.Queues.Definitions().Queue(ownQueue(t.name(), ""))
	if !e.Works() {
		return errNoTopic
	}
	results, err := pass.ForwardTo(ctx, e, records)
	if err != nil {
		return err
	}
	open := map[int64]bool{}
	for i, m := range messages {
		if m.err = results[i].Err; m.err == nil {
			m.number(t, results[i].Offset)
			open[results[i].Offset] = true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, awaitCopy)
	defer cancel()
	g.start(func() {
		defer cancel()
		g.copyAll(g.open, t.name(), func(offset int64) {
			if delete(open, offset); len(open) == 0 {
				cancel()
			}
		})
	})
	<-ctx.Done()
	return nil
}

// resumeCopying is the worker of a FIFO topic.
func (g *Gateway) resumeCopying(ctx context.Context, name string) {
	for again := wait.For(ctx, time.Second); again; again = wait.For(ctx, resumeEvery) { // a new topic first elects its leader
		g.copyAll(ctx, name, func(int64) {})
	}
}

// copyAll copies the jobs of a FIFO topic until none is ready. A job that waits behind another one of its
// group is left to the call that has that one.
func (g *Gateway) copyAll(ctx context.Context, name string, copied func(offset int64)) {
	q := ownQueue(name, "")
	for ctx.Err() == nil {
		jobs, err := g.Queues.Take(ctx, itself, q, queueapi.Take{Max: maxEntries, Visibility: copyLease, SameKey: true})
		if len(jobs) > 0 {
			err = g.copyJobs(ctx, name, jobs)
		}
		if err != nil && ctx.Err() == nil && kindOf(err) != queueapi.NotFound {
			g.troubles.Warn("the messages of a FIFO topic cannot be delivered for now", "topic", name, "cause", err)
		}
		if err != nil || len(jobs) == 0 {
			return
		}
		for i := range jobs {
			copied(jobs[i].Offset)
		}
	}
}

// copyJobs keeps its jobs until all queues have them. If it gave them back, the queues that have them
// already would get them with each retry.
func (g *Gateway) copyJobs(ctx context.Context, name string, jobs []queueapi.Job) error {
	q := ownQueue(name, "")
	pass, err := g.Queues.Enter(itself, q.Topic, 0)
	if err != nil {
		return err
	}
	t, routes, err := g.routesOf(ctx, name, jobs)
	for try := 0; err == nil; try++ {
		if routes = g.deliverAll(ctx, pass, t, routes); len(routes) == 0 {
			return g.settle(ctx, q, queueapi.Outcome{Verdict: queueapi.Ack}, jobs...)
		}
		if !wait.For(ctx, copyBackoff.Pause(try)) {
			break
		}
		err = g.settle(ctx, q, queueapi.Outcome{Verdict: queueapi.Extend, Time: copyLease}, jobs...)
		routes = slices.DeleteFunc(routes, func(r *route) bool { // it may have ended, or have got a dead-letter queue
			r.to = g.subscriptionIn(g.Queues.Definitions(), name, r.to.id())
			return r.to == nil
		})
	}
	_ = g.settle(ctx, q, queueapi.Outcome{Verdict: queueapi.Return}, jobs...) // otherwise the lease runs out
	return err
}

// routesOf reads the messages of jobs, and returns the routes to their subscriptions that still exist.
func (g *Gateway) routesOf(ctx context.Context, name string, jobs []queueapi.Job) (t *topic, routes []*route, err error) {
	if t, err = g.findTopic(ctx, name); err != nil {
		return nil, nil, err
	}
	byID := map[string]*route{}
	for i := range jobs {
		j := &jobs[i]
		m := &message{text: string(j.Value), group: string(j.Key), at: time.UnixMilli(j.Timestamp)}
		if json.Unmarshal(headerOf(j, messageHeader), m) != nil {
			g.deliveries.WithLabelValues(protocolSQS, dropped).Inc()
			g.lost.Warn("a record in the queue of a FIFO topic is not from Publish, and is dropped", "topic", name, "offset", j.Offset)
			continue
		}
		m.number(t, j.Offset)
		for _, id := range m.To {
			if byID[id] == nil {
				defs, err := g.definitionsWith(ctx, subscriptionKey(name, id))
				if err != nil {
					return nil, nil, err
				}
				if byID[id] = (&route{to: g.subscriptionIn(defs, name, id)}); byID[id].to != nil {
					routes = append(routes, byID[id])
				}
			}
			byID[id].messages = append(byID[id].messages, m)
		}
	}
	return t, routes, nil
}

func headerOf(j *queueapi.Job, name string) []byte {
	for _, h := range j.Headers {
		if string(h.Key) == name {
			return h.Value
		}
	}
	return nil
}

// settleWithin bounds how long the gateway's Close waits for a queue.
const settleWithin = 3 * time.Second

// settle applies an outcome to jobs of one of the gateway's own queues, also while the gateway closes.
func (g *Gateway) settle(ctx context.Context, q queueapi.Queue, o queueapi.Outcome, jobs ...queueapi.Job) error {
	receipts := make([]string, len(jobs))
	for i := range jobs {
		receipts[i] = jobs[i].Receipt
	}
	if ctx.Err() != nil {
		var cancel func()
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), settleWithin)
		defer cancel()
	}
	errs, err := g.Queues.Settle(ctx, itself, q, receipts, o)
	return cmp.Or(append(errs, err)...)
}
