package httpapi

import (
	"net/http"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// job is a taken job in JSON.
type job struct {
	Name       string `json:"job"`
	Receipt    string `json:"receipt"`
	Deliveries int16  `json:"deliveries"`
	Visibility int64  `json:"visibility_ms"`
	admin.Record
}

func jobOf(topic string, j *queueapi.Job, visibility time.Duration) job {
	r := admin.Record{Topic: topic, Partition: j.Partition, Offset: j.Offset, Timestamp: j.Timestamp, TimestampType: "create"}
	if j.AppendTime {
		r.TimestampType = "append"
	}
	r.Key, r.KeyEncoding = admin.TextOf(j.Key)
	r.Value, r.ValueEncoding = admin.TextOf(j.Value)
	for _, h := range j.Headers {
		header := admin.Header{Key: string(h.Key)}
		header.Value, header.ValueEncoding = admin.TextOf(h.Value)
		r.Headers = append(r.Headers, header)
	}
	return job{queuewire.JobName{Topic: topic, Partition: j.Partition, Offset: j.Offset}.String(), j.Receipt, j.Deliveries, visibility.Milliseconds(), r}
}

// messages is an answer with a list of records.
type messages[T any] struct {
	Messages []T `json:"messages"`
}

type takeAnswer struct {
	Messages []job    `json:"messages"`
	Acks     []result `json:"acks,omitempty"`
}

// finishedJobs returns the receipts that a take acknowledges. It frees the body, because the take may wait for long.
func (r *request) finishedJobs() ([]string, error) {
	if len(r.body) == 0 {
		return nil, nil
	}
	var body struct {
		Ack []string `json:"ack"`
	}
	if err := r.decode(&body); err != nil {
		if problemOf(err).Code == queueapi.Invalid {
			err = refuse(queueapi.Invalid, "%v; the body has only ack, and other parameters belong in the query", err)
		}
		return nil, err
	}
	r.buffer.Release()
	r.decoded.Release()
	r.body, r.buffer.Bytes = nil, nil
	return body.Ack, nil
}

func (r *request) take() error {
	take := queueapi.Take{Max: r.most(1, queueapi.MaxBatch), Wait: r.duration("wait", r.text("wait")), Visibility: r.visibility(r.text("visibility"))}
	if r.wrong != nil {
		return r.wrong
	}
	finished, err := r.finishedJobs()
	if err != nil {
		return err
	}
	ctx, q := r.http.Context(), r.queue()
	acks, jobs, err := r.queues.AckAndTake(ctx, r.caller, q, finished, take)
	if err == nil {
		jobs, r.room, err = r.queues.RoomForJobs(ctx, r.caller, q, take, jobs)
	}
	if err != nil {
		return err
	}
	visibility := r.queues.VisibilityOf(q, take)
	taken := make([]job, len(jobs))
	for i := range jobs {
		taken[i] = jobOf(q.Topic, &jobs[i], visibility)
	}
	// After a failed write the caller cannot have the whole answer, so it has begun no job.
	if err = r.answer(http.StatusOK, takeAnswer{taken, resultsOf(acks)}); err != nil || http.NewResponseController(r.w).Flush() != nil {
		r.queues.GiveBack(ctx, q, jobs)
	}
	return err
}

type receipts struct {
	Receipts []string `json:"receipts"`
}

func (r *request) ack() error {
	var body receipts
	if err := r.decode(&body); err != nil {
		return err
	}
	return r.settle(body, queueapi.Outcome{Verdict: queueapi.Ack})
}

func (r *request) nack() error {
	var body struct {
		receipts
		Delay      *string `json:"delay"`
		Reason     string  `json:"reason"`
		NotStarted bool    `json:"not_started"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	o := queueapi.Outcome{Verdict: queueapi.Release, Time: r.duration("delay", body.Delay), Reason: body.Reason}
	switch {
	case body.NotStarted && (o.Time > 0 || o.Reason != ""):
		r.fail("a job that was not started is ready again at once: leave out delay and reason")
	case body.NotStarted:
		o.Verdict = queueapi.Return
	case body.Delay != nil && o.Time.Milliseconds() == 0:
		o.Time = queueapi.NoDelay
	}
	return r.settle(body.receipts, o)
}

func (r *request) snooze() error {
	var body struct {
		receipts
		Delay *string `json:"delay"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	if body.Delay == nil {
		r.fail(`say when the job comes again, as in "delay": "10m"`)
	}
	return r.settle(body.receipts, queueapi.Outcome{Verdict: queueapi.Snooze, Time: r.duration("delay", body.Delay)})
}

func (r *request) reject() error {
	var body struct {
		receipts
		Reason string `json:"reason"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	return r.settle(body.receipts, queueapi.Outcome{Verdict: queueapi.Reject, Reason: body.Reason})
}

func (r *request) extend() error {
	var body struct {
		receipts
		Visibility *string `json:"visibility"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	return r.settle(body.receipts, queueapi.Outcome{Verdict: queueapi.Extend, Time: r.visibility(body.Visibility)})
}

func (r *request) settle(body receipts, o queueapi.Outcome) error {
	if r.wrong != nil {
		return r.wrong
	}
	errs, err := r.queues.Settle(r.http.Context(), r.caller, r.queue(), body.Receipts, o)
	if err != nil {
		return err
	}
	return r.answerBatch(resultsOf(errs))
}

func resultsOf(errs []error) []result {
	results := make([]result, len(errs))
	for i := range errs {
		results[i] = resultOf(errs[i])
	}
	return results
}
