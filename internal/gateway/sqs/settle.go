package sqs

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// outcomeOf reads what a request, or an entry of its batch, says about a message.
type outcomeOf func(*Queue, aws.Params) (queueapi.Outcome, error)

func deletion(*Queue, aws.Params) (queueapi.Outcome, error) {
	return queueapi.Outcome{Verdict: queueapi.Ack}, nil
}

func newVisibility(q *Queue, p aws.Params) (queueapi.Outcome, error) {
	d, err := q.visibility(p)
	return queueapi.Outcome{Verdict: queueapi.Extend, Time: d}, err
}

func (r request) deleteMessage() error         { return r.settleOne(deletion) }
func (r request) deleteBatch() error           { return r.settleBatch(deletion) }
func (r request) changeVisibilityBatch() error { return r.settleBatch(newVisibility) }

func (r request) changeVisibility() error {
	return r.settleOne(func(q *Queue, p aws.Params) (queueapi.Outcome, error) {
		if !p.Has(attrVisibility) {
			return queueapi.Outcome{}, missing(attrVisibility)
		}
		return newVisibility(q, p)
	})
}

func (r request) settleOne(of outcomeOf) error {
	q, err := r.queue(queueapi.OpTake)
	if err != nil {
		return err
	}
	b := batch{entries: []aws.Params{r.Params}, errs: make([]error, 1)}
	if err := r.settle(q, &b, of); err != nil {
		return err
	}
	return b.errs[0]
}

func (r request) settleBatch(of outcomeOf) error {
	q, err := r.queue(queueapi.OpTake)
	if err != nil {
		return err
	}
	b, err := r.batch()
	if err == nil {
		err = r.settle(q, &b, of)
	}
	if err != nil {
		return err
	}
	return r.answerBatch(&b, func(int) {})
}

// settle makes one call for the entries with the same outcome, and fills b.errs.
func (r request) settle(q *Queue, b *batch, of outcomeOf) error {
	var outcomes [maxEntries]queueapi.Outcome // the zero value: nothing is left to do
	var all [maxEntries]string
	for i, entry := range b.entries {
		o, err := of(q, entry)
		if all[i] = entry.Text("ReceiptHandle"); all[i] == "" {
			err = missing("ReceiptHandle")
		}
		if b.errs[i] = err; err == nil {
			o.Exact, o.Late = true, !q.FIFO
			outcomes[i] = o
		}
	}
	if err := r.Err(); err != nil {
		return err
	}
	for first := range b.entries {
		o := outcomes[first]
		if o.Verdict == 0 {
			continue
		}
		handles, places := make([]string, 0, maxEntries), make([]int, 0, maxEntries)
		for i := first; i < len(b.entries); i++ {
			if outcomes[i].Verdict == o.Verdict && outcomes[i].Time == o.Time {
				handles, places, outcomes[i] = append(handles, all[i]), append(places, i), queueapi.Outcome{}
			}
		}
		errs, err := r.queues.Settle(r.Context(), r.Caller, q.Queue, handles, o)
		if err != nil {
			return err
		}
		for i, err := range errs {
			b.errs[places[i]] = q.settleError(err, handles[i], o)
		}
	}
	return nil
}

// settleError returns what became of a handle as SQS tells it.
func (q *Queue) settleError(err error, handle string, o queueapi.Outcome) error {
	switch kind := kindOf(err); {
	case kind == queueapi.Invalid:
		return receiptHandleIsInvalid.Errorf(`The input receipt handle "%.1024s" is not a valid receipt handle.`, handle)
	case kind == queueapi.Conflict && q.rules.Renew:
		return invalid(int(o.Time/time.Second), attrVisibility, "Total VisibilityTimeout for the message is beyond the limit [43200 seconds]")
	case kind == queueapi.LeaseEnded && (q.FIFO || q.rules.OrderByKey):
		return invalid(handle, "ReceiptHandle", "The receipt handle has expired.")
	case kind == queueapi.RanTooLong: // a deletion has not counted either
		return invalid(handle, "ReceiptHandle", "The receipt handle has expired: "+queuewire.RanTooLong+".")
	case !kind.EndsWork() && kind != queueapi.Finished:
		return err
	case o.Verdict == queueapi.Ack:
		return nil
	}
	return invalid(handle, "ReceiptHandle", "Message does not exist or is not available for visibility timeout change.")
}
