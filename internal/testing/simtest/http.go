package simtest

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"time"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/wait"
)

// HTTPClient calls the HTTP API of a cluster's nodes, from a host of its own.
type HTTPClient struct {
	cluster   *Cluster
	transport *http.Transport
}

// NewHTTPClient returns the client with that number. Close it at the end.
func (c *Cluster) NewHTTPClient(number uint32) *HTTPClient {
	return &HTTPClient{c, &http.Transport{DialContext: c.ClientHost(number).Dialer()}}
}

// Close closes the client's connections.
func (c *HTTPClient) Close() { c.transport.CloseIdleConnections() }

// Call sends a request, and decodes the answer into answer, unless that is nil. header has names and values.
func (c *HTTPClient) Call(ctx context.Context, node int32, method, path string, body []byte, answer any, header ...string) (status int, err error) {
	return httpwire.Call(ctx, c.transport, method, fmt.Sprintf("http://%s:%d%s", c.cluster.Node(node).host.IP(), HTTPPort, path), body, answer, header...)
}

// httpUser is a publisher or a worker that uses the HTTP API. Each request goes to the next node.
type httpUser struct {
	w      *workload
	client *HTTPClient
	number uint32
	rng    *rand.Rand
	node   int32
}

func (w *workload) newHTTPUser() *httpUser {
	number := w.newNumber()
	return &httpUser{w: w, client: w.cluster.NewHTTPClient(number), number: number, rng: w.derive()}
}

// anyWorker returns the run of a topic's worker number i. In a cluster with HTTP or SQS, all but the
// first use that.
func (w *workload) anyWorker(t *Topic, i int) func(context.Context) {
	if i == 0 || !w.cluster.cfg.HTTP && !w.cluster.cfg.SQS {
		return w.newWorker(t).run
	}
	u := w.newHTTPUser()
	if w.cluster.cfg.SQS {
		return func(ctx context.Context) { u.workOverSQS(ctx, t) }
	}
	return func(ctx context.Context) { u.work(ctx, t) }
}

// post returns the status 0 if there is no answer. It complains of answers that no caller may get.
func (u *httpUser) post(ctx context.Context, path string, body []byte) (status int, answer httpwire.Answer) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	u.node = u.node%int32(len(u.w.cluster.nodes)) + 1
	u.w.count(&u.w.requests)
	status, err := u.client.Call(ctx, u.node, http.MethodPost, path, body, &answer)
	switch {
	case err != nil:
		u.w.count(&u.w.failedAsks)
		return 0, httpwire.Answer{}
	case status == http.StatusOK, status == http.StatusMultiStatus:
	case status == http.StatusServiceUnavailable, status == http.StatusNotFound, status == http.StatusConflict:
		u.w.refused(fmt.Errorf("HTTP status %d", status))
	default:
		u.w.complain("node %d answers %s with %d: %s", u.node, path, status, answer.Detail)
	}
	return status, answer
}

// publish sends each job once, until ctx ends.
func (u *httpUser) publish(ctx context.Context) {
	defer u.client.Close()
	producer, queues := u.w.newProducer(), u.w.queues()
	for seq := uint64(1); wait.For(ctx, time.Duration(u.rng.ExpFloat64()*float64(30*time.Millisecond))); seq++ {
		t := queues[u.rng.IntN(len(queues))]
		op := history.Op{
			Kind: history.Produce, Client: u.number, Topic: t.Name, Partition: u.rng.Int32N(t.Partitions),
			Value: history.ValueOf(producer, seq), Start: u.w.history.Now(),
		}
		query := url.Values{"partition": {fmt.Sprint(op.Partition)}}
		if key := t.keyOf(op.Value); key != nil {
			query.Set("key", string(key))
		}
		status, answer := u.post(context.WithoutCancel(ctx), "/v1/topics/"+t.Name+"/messages?"+query.Encode(), history.AppendPayload(nil, op.Value, history.MinPayloadBytes))
		if op.Offset = answer.Offset; status != http.StatusOK {
			op.Outcome, op.Offset = history.Unknown, -1
		}
		u.w.history.Append(op)
	}
}

// work takes jobs until ctx ends. It keeps some for too long, and forgets some.
func (u *httpUser) work(ctx context.Context, t *Topic) {
	defer u.client.Close()
	for ctx.Err() == nil {
		start := u.w.history.Now()
		status, answer := u.post(ctx, fmt.Sprintf("/v1/queues/%s/take?group=%s&wait=500ms&max=%d", t.Name, t.group(), 1+u.rng.IntN(30)), nil)
		if status != http.StatusOK {
			wait.For(ctx, 50*time.Millisecond)
			continue
		}
		byVerdict := map[history.Verdict][]httpwire.Job{}
		for _, j := range answer.Messages {
			u.delivered(t, &j, start)
			switch pick := u.rng.IntN(100); {
			case pick < 80:
				byVerdict[history.Accept] = append(byVerdict[history.Accept], j)
			case pick < 93:
				byVerdict[history.Release] = append(byVerdict[history.Release], j)
			case pick < 98:
				byVerdict[history.Reject] = append(byVerdict[history.Reject], j)
			}
		}
		if u.rng.IntN(8) == 0 {
			u.settle(ctx, t, history.Renew, answer.Messages)
		}
		if wait.For(ctx, time.Duration(u.rng.ExpFloat64()*float64(20*time.Millisecond))); u.rng.IntN(40) == 0 {
			wait.For(ctx, lockTime+time.Duration(u.rng.Int64N(int64(lockTime))))
		}
		for _, v := range []history.Verdict{history.Accept, history.Release, history.Reject} {
			u.settle(ctx, t, v, byVerdict[v])
		}
	}
}

func (u *httpUser) delivered(t *Topic, j *httpwire.Job, start int64) {
	if u.w.events != nil {
		u.w.events.Add(history.Event{
			Kind: history.Delivered, Queue: t.group(), Client: u.number, Job: j.Payload(),
			TopicID: j.TopicID(), Stamp: j.Timestamp, Start: start, End: u.w.history.Now(),
		})
		return
	}
	u.w.history.Append(history.Op{
		Kind: history.Deliver, Client: u.number, Topic: t.Name, Partition: j.Partition, Offset: j.Offset, To: j.Deliveries, Value: j.Payload(), Start: start,
	})
}

func (u *httpUser) settle(ctx context.Context, t *Topic, v history.Verdict, jobs []httpwire.Job) {
	if len(jobs) == 0 || ctx.Err() != nil {
		return
	}
	receipts := make([]string, len(jobs))
	for i := range jobs {
		receipts[i] = jobs[i].Receipt
	}
	body, _ := json.Marshal(map[string]any{"receipts": receipts}) // texts can be encoded
	start := u.w.history.Now()
	_, answer := u.post(ctx, fmt.Sprintf("/v1/queues/%s/%s?group=%s", t.Name, httpwire.Verbs[v], t.group()), body)
	for i, j := range jobs {
		outcome := answer.Outcome(i, len(jobs))
		if outcome == history.OK {
			u.w.made("records worked on", place{t, j.Partition})
		}
		if u.w.events != nil {
			u.w.events.Add(history.Event{
				Kind: history.Settled, Queue: t.group(), Client: u.number, Job: j.Payload(), Verdict: v, Outcome: outcome, Start: start, End: u.w.history.Now(),
			})
			continue
		}
		u.w.history.Append(history.Op{
			Kind: history.Settle, Client: u.number, Topic: t.Name, Partition: j.Partition, Offset: j.Offset, To: int64(v), Outcome: outcome, Start: start,
		})
	}
}
