package httpapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// messages is an answer with a list of records.
type messages[T any] struct {
	Messages []T `json:"messages"`
}

// finishedJobs returns the receipts that a take acknowledges. It frees the body, because the take may wait for long.
func (r *request) finishedJobs() ([]string, []*queuewire.ResultReport, error) {
	if len(r.body) == 0 {
		return nil, nil, nil
	}
	acks, results, err := r.decodeAcks()
	if err != nil {
		return nil, nil, err
	}
	reports := r.resultReports(len(acks), results)
	r.buffer.Release()
	r.decoded.Release()
	r.body = nil
	r.buffer.Bytes = nil
	return acks, reports, r.wrong
}

func (r *request) decodeAcks() ([]string, []*jobResult, error) {
	if acks, ok := plainReceipts(r.body, "ack"); ok {
		return acks, nil, nil
	}
	var body struct {
		Ack     []string     `json:"ack"`
		Results []*jobResult `json:"results"`
	}
	err := r.decodeWithResults(&body)
	if err != nil && problemOf(err).Code == queueapi.Invalid {
		err = refuse(queueapi.Invalid, "%v; the body has only ack and results, and other parameters belong in the query", err)
	}
	return body.Ack, body.Results, err
}

// The optional headers of a take. They are not in the query, because release 0.5 would refuse them there.
const (
	workerHeader    = "Fanfold-Worker"    // the worker's name in lists and histories; it may be percent-encoded
	isolationHeader = "Fanfold-Isolation" // true: the worker honours run_alone
	takeIDHeader    = "Fanfold-Take-Id"

	workerIDHeader   = "Fanfold-Worker-Id" // a worker also sends it when it settles or extends jobs
	workerHostHeader = "Fanfold-Worker-Host"
)

// percentDecoded decodes a header's value, or returns it unchanged if it is not valid percent-encoding.
func percentDecoded(value string) string {
	if decoded, err := url.PathUnescape(value); err == nil {
		return decoded
	}
	return value
}

// describeWorker adds the headers of a take to it.
func (r *request) describeWorker(take *queueapi.Take) {
	header := r.http.Header
	take.Worker = percentDecoded(header.Get(workerHeader))
	switch value := header.Get(isolationHeader); strings.ToLower(value) {
	case "true":
		take.Isolates = true
	case "", "false":
	default:
		r.fail("the %s header is %.50q; it must be true or false", isolationHeader, value)
	}
	var err error
	if take.ID, err = queueapi.TakeIDOf(r.caller, header.Get(takeIDHeader)); err != nil {
		r.fail("%v", err)
	}
}

func (r *request) take() error {
	take := queueapi.Take{Max: r.most(1, queueapi.MaxBatch), Wait: r.duration("wait", r.durationParameter("wait")), Visibility: r.visibility(r.durationParameter("visibility"))}
	take.EndWait = r.closing
	r.describeWorker(&take)
	if r.wrong != nil {
		return r.wrong
	}
	finished, reports, err := r.finishedJobs()
	if err != nil {
		return err
	}
	ctx, q := r.http.Context(), r.queue()
	acks, jobs, err := r.queues.AckAndTake(ctx, r.caller, q, finished, take, reports...)
	if err == nil {
		jobs, r.room, err = r.queues.RoomForJobs(ctx, r.caller, q, take, jobs)
	}
	if err != nil {
		return err
	}
	answer := takeAnswer{
		topic: q.Topic, visibility: r.queues.VisibilityOf(q, take), jobs: jobs, acks: acks,
		outcomes:     take.Isolates && r.queues.RecordsAttempts(),
		keepsResults: len(jobs) > 0 && r.queues.KeepsResults(q),
		isLast:       func(j *queueapi.Job) bool { return r.queues.IsLastAttempt(q, j) },
	}
	if len(jobs) > 0 {
		answer.maxRunningMillis = r.queues.Config(q).MaxRunningMillis
	}
	err = r.answerTake(&answer)
	// After a failed write the caller cannot have the whole answer, so it has begun no job.
	if err != nil || http.NewResponseController(r.w).Flush() != nil {
		r.queues.GiveBack(ctx, q, jobs)
	}
	return err
}

// takeBuffers has buffers for the answers of takes, of up to keptTakeBytes.
var takeBuffers = sync.Pool{New: func() any { return new([]byte) }}

const keptTakeBytes = 256 << 10

func (r *request) answerTake(a *takeAnswer) error {
	size := a.valueBytes()
	if size > streamedTakeBytes {
		return r.streamTake(a)
	}
	buffer := takeBuffers.Get().(*[]byte)
	defer takeBuffers.Put(buffer)
	body, err := a.appendTo(slices.Grow((*buffer)[:0], size+size/8))
	if err != nil {
		return err
	}
	if cap(body) <= keptTakeBytes {
		*buffer = body
	}
	if err := r.fitAnswer(int64(cap(body) + len(body))); err != nil { // the jobs are still in memory too
		return err
	}
	r.send(http.StatusOK, jsonType, body)
	return nil
}

// streamedTakeBytes is the size of values above which an answer is written while it is encoded.
const streamedTakeBytes = 2 << 20

func (r *request) streamTake(a *takeAnswer) error {
	r.begin(http.StatusOK, jsonType)
	a.stream = r.w
	rest, err := a.appendTo(nil)
	if err == nil {
		_, _ = r.w.Write(rest) // the final flush reports an error
	}
	return err
}

type receipts struct {
	Receipts []string `json:"receipts"`
}

func (r *request) ack() error {
	var body struct {
		Receipts []string     `json:"receipts"`
		Results  []*jobResult `json:"results"`
	}
	if list, ok := plainReceipts(r.body, "receipts"); ok {
		body.Receipts = list
	} else if err := r.decodeWithResults(&body); err != nil {
		return err
	}
	reports := r.resultReports(len(body.Receipts), body.Results)
	return r.settle(receipts{body.Receipts}, queueapi.Outcome{Verdict: queueapi.Ack, Results: reports})
}

func (r *request) nack() error {
	var body struct {
		receipts
		Delay       *durationText      `json:"delay"`
		Reason      string             `json:"reason"`
		NotStarted  bool               `json:"not_started"`
		Interrupted bool               `json:"interrupted"`
		Error       queuewire.JobError `json:"error"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	o := queueapi.Outcome{Verdict: queueapi.Release, Time: r.duration("delay", body.Delay), Reason: body.Reason, Error: body.Error}
	switch {
	case body.NotStarted && (o.Time > 0 || o.Reason != ""):
		r.fail("a job that was not started is ready again at once: leave out delay and reason")
	case body.NotStarted && (body.Interrupted || o.Error != queuewire.JobError{}):
		r.fail("a job that was not started has had no attempt: leave out interrupted and error")
	case body.NotStarted:
		o.Verdict = queueapi.Return
	case body.Interrupted && o.Time > 0:
		r.fail("an interruption takes no delay: leave out delay, or snooze the job")
	case body.Interrupted:
		o.Verdict = queueapi.HandBack
	case body.Delay != nil && o.Time.Milliseconds() == 0:
		o.Time = queueapi.NoDelay
	case body.Delay == nil && o.Error != queuewire.JobError{} && r.retriesWithoutEnd():
		o.Time = endlessRetryDelay
	}
	return r.settle(body.receipts, o)
}

// endlessRetryDelay keeps a job whose handler always fails from spinning in a queue that retries it at once and
// for ever, as those of AMQP and SQS do. Their own clients choose a delay, or rely on there being none.
const endlessRetryDelay = time.Second

func (r *request) retriesWithoutEnd() bool {
	config := r.queues.Config(r.queue())
	return config.BackoffMillis == 0 && config.DeliveryCountLimit <= 0
}

func (r *request) snooze() error {
	var body struct {
		receipts
		Delay *durationText `json:"delay"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	if body.Delay == nil {
		r.fail(`specify when to redeliver the job, as in "delay": "10m"`)
	}
	return r.settle(body.receipts, queueapi.Outcome{Verdict: queueapi.Snooze, Time: r.duration("delay", body.Delay)})
}

func (r *request) reject() error {
	var body struct {
		receipts
		Reason string             `json:"reason"`
		Error  queuewire.JobError `json:"error"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	return r.settle(body.receipts, queueapi.Outcome{Verdict: queueapi.Reject, Reason: body.Reason, Error: body.Error})
}

func (r *request) extend() error {
	var body struct {
		receipts
		Visibility   *durationText `json:"visibility"`
		Started      bool          `json:"started"`
		Alone        bool          `json:"alone"`
		NotAlone     bool          `json:"not_alone"`
		ShuttingDown bool          `json:"shutting_down"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	o := queueapi.Outcome{Verdict: queueapi.Extend, Time: r.visibility(body.Visibility)}
	switch {
	case (body.Started || body.Alone) && body.ShuttingDown:
		r.fail("a worker that shuts down starts no job: leave out started and alone, or nack the job with not_started")
	case body.NotAlone && (body.Alone || body.ShuttingDown):
		r.fail("not_alone withdraws an earlier alone, so that other jobs can start: leave out alone and shutting_down")
	case body.NotAlone:
		o.Verdict = queueapi.ExtendNotAlone
	case body.Alone:
		o.Verdict = queueapi.ExtendAlone
	case body.Started:
		o.Verdict = queueapi.ExtendStarted
	case body.ShuttingDown:
		o.Verdict = queueapi.ExtendInShutdown
	}
	return r.settle(body.receipts, o)
}

func (r *request) abandon() error {
	var body struct {
		Take string `json:"take"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	id, err := queueapi.TakeIDOf(r.caller, body.Take)
	if err != nil {
		return err
	}
	return r.reply(struct{}{}, r.queues.AbandonTake(r.http.Context(), r.caller, r.queue(), id))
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
