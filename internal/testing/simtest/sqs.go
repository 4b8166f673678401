package simtest

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// sqsAnswer has the fields of all answers of SQS that a run needs.
type sqsAnswer struct {
	Type       string `json:"__type"`
	Message    string
	MessageID  string
	Messages   []sqsMessage
	Successful []struct{ ID string }
}

type sqsMessage struct {
	MessageID, ReceiptHandle, Body string
	MessageAttributes              map[string]any
}

// sqs calls an action over AWS JSON. The status is 0 if there is no answer.
func (c *HTTPClient) sqs(ctx context.Context, node int32, action string, params map[string]any) (status int, answer sqsAnswer) {
	body, _ := json.Marshal(params) // texts and numbers can be encoded
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.cluster.SQSURL(node), bytes.NewReader(body))
	if err != nil {
		return 0, answer
	}
	req.Header.Set("X-Amz-Target", "AmazonSQS."+action)
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return 0, answer
	}
	defer resp.Body.Close()
	if json.NewDecoder(resp.Body).Decode(&answer) != nil {
		return 0, sqsAnswer{}
	}
	return resp.StatusCode, answer
}

// job reads the place and the delivery from the handle, because SQS shows no offsets.
func (m *sqsMessage) job() httpJob {
	j := httpJob{Receipt: m.ReceiptHandle, Value: m.Body}
	if m.MessageAttributes["fanfold.body.encoding"] != nil {
		j.ValueEncoding = "base64"
	}
	if b, err := base64.RawURLEncoding.DecodeString(m.ReceiptHandle); err == nil && len(b) > 31 {
		j.Partition, j.Offset, j.Deliveries = int32(binary.BigEndian.Uint32(b[17:])), int64(binary.BigEndian.Uint64(b[21:])), int64(binary.BigEndian.Uint16(b[29:]))
	}
	return j
}

// callSQS is post for SQS.
func (u *httpUser) callSQS(ctx context.Context, t *Topic, action string, params map[string]any) sqsAnswer {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	u.node, params["QueueUrl"] = u.node%int32(len(u.w.cluster.nodes))+1, t.Name+"~"+t.group()
	u.w.count(&u.w.requests)
	status, answer := u.client.sqs(ctx, u.node, action, params)
	switch {
	case status == 0:
		u.w.count(&u.w.failedAsks)
	case status == http.StatusOK:
	case status == http.StatusServiceUnavailable, answer.Type == "com.amazonaws.sqs#QueueDoesNotExist":
		u.w.refused(fmt.Errorf("SQS's status %d", status))
	default:
		u.w.complain("node %d answers %s with %s: %s", u.node, action, answer.Type, answer.Message)
	}
	return answer
}

// workOverSQS is work with the actions of SQS, which cannot reject a job.
func (u *httpUser) workOverSQS(ctx context.Context, t *Topic) {
	defer u.client.Close()
	for ctx.Err() == nil {
		start, asked := u.w.history.Now(), time.Now()
		messages := u.callSQS(ctx, t, "ReceiveMessage", map[string]any{"MaxNumberOfMessages": 1 + u.rng.IntN(10), "WaitTimeSeconds": 1}).Messages
		byVerdict := map[history.Verdict][]httpJob{}
		for i := range messages {
			j := messages[i].job()
			if u.delivered(t, &j, start); u.rng.IntN(100) < 85 {
				byVerdict[history.Accept] = append(byVerdict[history.Accept], j)
			} else if u.rng.IntN(5) > 0 {
				byVerdict[history.Release] = append(byVerdict[history.Release], j)
			}
		}
		if wait.For(ctx, time.Duration(u.rng.ExpFloat64()*float64(20*time.Millisecond))); u.rng.IntN(40) == 0 {
			wait.For(ctx, lockTime+time.Duration(u.rng.Int64N(int64(lockTime))))
		}
		for _, v := range []history.Verdict{history.Accept, history.Release} {
			u.settleOverSQS(ctx, t, v, byVerdict[v], asked.Add(lockTime))
		}
	}
}

// settleOverSQS deletes jobs or makes them visible. Their locks last at least until safe. After that, a
// success of SQS does not say that anything was done.
func (u *httpUser) settleOverSQS(ctx context.Context, t *Topic, v history.Verdict, jobs []httpJob, safe time.Time) {
	if len(jobs) == 0 || ctx.Err() != nil {
		return
	}
	var entries []any
	for i := range jobs {
		entries = append(entries, map[string]any{"Id": strconv.Itoa(i), "ReceiptHandle": jobs[i].Receipt, "VisibilityTimeout": 0})
	}
	action := map[history.Verdict]string{history.Accept: "DeleteMessageBatch", history.Release: "ChangeMessageVisibilityBatch"}[v]
	start, done := u.w.history.Now(), map[string]bool{}
	for _, entry := range u.callSQS(ctx, t, action, map[string]any{"Entries": entries}).Successful {
		done[entry.ID] = time.Now().Before(safe)
	}
	for i, j := range jobs {
		op := history.Op{
			Kind: history.Settle, Client: u.number, Topic: t.Name, Partition: j.Partition, Offset: j.Offset, To: int64(v), Outcome: history.Unknown, Start: start,
		}
		if done[strconv.Itoa(i)] {
			op.Outcome = history.OK
			u.w.made("records worked on", place{t, j.Partition})
		}
		u.w.history.Append(op)
	}
}
