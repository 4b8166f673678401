package httpapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// problem is an error as RFC 9457 has it. Its type is about:blank, and Code tells the kinds apart.
type problem struct {
	Title   string        `json:"title"`
	Status  int           `json:"status"`
	Code    queueapi.Kind `json:"code"`
	Detail  string        `json:"detail"`
	Results []result      `json:"results,omitempty"` // of a batch in which everything has failed
	// NotStored is set for a publish that is unavailable, and has surely stored nothing.
	NotStored bool `json:"not_stored,omitempty"`
	// WasDeleted is set if a queue is not created because of "if_deleted": "refuse".
	WasDeleted bool `json:"was_deleted,omitempty"`

	retryAfter time.Duration
}

var statuses = map[queueapi.Kind]int{
	queueapi.Invalid:         http.StatusBadRequest,
	queueapi.Unauthenticated: http.StatusUnauthorized,
	queueapi.Denied:          http.StatusForbidden,
	queueapi.NotFound:        http.StatusNotFound,
	queueapi.Conflict:        http.StatusConflict,
	queueapi.LeaseEnded:      http.StatusConflict,
	queueapi.RanTooLong:      http.StatusConflict,
	queueapi.Cancelled:       http.StatusConflict,
	queueapi.TooLarge:        http.StatusRequestEntityTooLarge,
	queueapi.Throttled:       http.StatusTooManyRequests,
	queueapi.Full:            http.StatusTooManyRequests,
	queueapi.Unavailable:     http.StatusServiceUnavailable,
}

func refuse(kind queueapi.Kind, format string, args ...any) error {
	return &queueapi.Error{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

func problemOf(err error) *problem {
	e, ok := errors.AsType[*queueapi.Error](err)
	if !ok {
		e = &queueapi.Error{Kind: queueapi.Unavailable, Text: err.Error()}
	}
	status := statuses[e.Kind]
	return &problem{
		Title: http.StatusText(status), Status: status, Code: e.Kind, Detail: e.Text,
		WasDeleted: e.Cause == queuewire.WasDeleted, retryAfter: e.RetryAfter,
	}
}

func (p *problem) send(w http.ResponseWriter) {
	p.Title = cmp.Or(p.Title, http.StatusText(p.Status))
	switch p.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="fanfold", charset="UTF-8", Bearer realm="fanfold"`)
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", strconv.Itoa(1+int(p.retryAfter/time.Second)))
	}
	b, _ := json.Marshal(p) // texts and numbers can be encoded
	(&request{w: w}).send(p.Status, "application/problem+json", append(b, '\n'))
}

// result is what became of one message or receipt of a batch.
type result struct {
	OK        bool     `json:"ok"`
	Job       string   `json:"job,omitempty"`
	Identity  string   `json:"identity,omitempty"`
	Partition *int32   `json:"partition,omitempty"`
	Offset    *int64   `json:"offset,omitempty"`
	Warning   string   `json:"warning,omitempty"`
	Duplicate bool     `json:"duplicate,omitempty"`
	Error     *problem `json:"error,omitempty"`
}

// mayBeStored is for a message that has failed.
func (r result) mayBeStored() bool { return r.Error.Code == queueapi.Unavailable && !r.Error.NotStored }

func resultOf(err error) result {
	if err != nil {
		return result{Error: problemOf(err)}
	}
	return result{OK: true}
}

// answerBatch sends the results of a batch. The status is 200 only if all have succeeded, and an error
// if none has, so that a caller who looks only at the status of a batch of one is right.
func (r *request) answerBatch(results []result) error {
	status, succeeded := http.StatusOK, false
	for _, one := range results {
		if succeeded = succeeded || one.OK; !one.OK {
			status = http.StatusMultiStatus
		}
	}
	if !succeeded {
		// A message in doubt sets the status, because any other would say that nothing is stored.
		all := *results[max(0, slices.IndexFunc(results, result.mayBeStored))].Error
		all.Results = results
		all.send(r.w)
		return nil
	}
	return r.answer(status, struct {
		Results []result `json:"results"`
	}{results})
}
