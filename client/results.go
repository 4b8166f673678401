package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// SetResult sets the value that [Jobs.Wait] returns if this attempt succeeds. Call it before the message is
// acknowledged. The queue must have [QueueOptions.KeepResults].
//
// The value is encoded as JSON at once. If that fails or exceeds 256 KiB, the job still succeeds, and [Result.Decode]
// returns the reason.
func (m *Message) SetResult(value any) {
	r := m.pendingResult()
	switch {
	case m.in == nil: // a test calls the handler directly
	case r == nil:
		m.in.source.owner().warnOfLostResult(m, "the queue keeps no results; turn them on with: fanfold queue create NAME --keep-results 24h")
	case m.in.state.Load() > given && m.in.state.Load() != lost:
		m.in.source.owner().warnOfLostResult(m, "SetResult was called after the job was acknowledged")
	default:
		report := encodeResult(value)
		r.value.Store(report)
		if report.ValueError != "" {
			m.in.source.owner().warnOfLostResult(m, report.ValueError)
		}
	}
}

func encodeResult(value any) *queuewire.ResultReport {
	report := &queuewire.ResultReport{}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		if own, ok := errors.AsType[*json.MarshalerError](err); ok {
			err = own.Unwrap()
		}
		report.ValueError = queuewire.ClipReason("the value cannot be encoded as JSON: " + err.Error())
		return report
	}
	report.SetValue(bytes.TrimSpace(text.Bytes()))
	return report
}

// warnOfLostResult logs once for each queue.
func (c *Client) warnOfLostResult(m *Message, cause string) {
	if _, warned := c.resultWarnings.LoadOrStore(m.Topic, true); !warned {
		c.log.Warn("the value of a job's result is not stored; this is logged once for each queue", "message", m, "cause", cause)
	}
}

// pendingResult is what the ack of a message will report. Its methods do nothing if it is nil.
type pendingResult struct {
	// started is when the handler began, in nanoseconds after resultEpoch and plus one. 0 means that no handler has run.
	started atomic.Int64
	value   atomic.Pointer[queuewire.ResultReport]
}

var resultEpoch = time.Now()

// instantSuccess is shared by all jobs without a value that took less than a millisecond, so that neighbours among
// them need only one acknowledgement.
var instantSuccess = &queuewire.ResultReport{}

func (m *Message) pendingResult() *pendingResult {
	if m.in == nil {
		return nil
	}
	return m.in.result
}

// expectResults is called for the deliveries of a queue that keeps results, before any worker sees them.
func (d *delivery) expectResults() {
	all := make([]pendingResult, len(d.states))
	for i := range d.states {
		d.states[i].result = &all[i]
	}
}

func (r *pendingResult) start() {
	if r != nil {
		r.started.Store(int64(time.Since(resultEpoch)) + 1)
	}
}

// withdraw undoes start.
func (r *pendingResult) withdraw() {
	if r != nil {
		r.started.Store(0)
	}
}

func (r *pendingResult) hasValue() bool { return r != nil && r.value.Load() != nil }

// report returns nil if no handler has run.
func (r *pendingResult) report() *queuewire.ResultReport {
	started := r.started.Load()
	if started == 0 {
		return nil
	}
	millis := (time.Since(resultEpoch) - time.Duration(started-1)).Milliseconds()
	if millis == 0 {
		return cmp.Or(r.value.Load(), instantSuccess)
	}
	report := *cmp.Or(r.value.Load(), instantSuccess)
	report.DurationMillis = millis
	return &report
}

// largeResultBytes is the size of a value from which its worker waits for the ack before it starts another job.
const largeResultBytes = 16 << 10

// awaitLargeResult keeps fast handlers from producing results faster than the broker stores them. These would fill
// the memory, and their jobs' locks would expire.
func (m *Message) awaitLargeResult(ctx context.Context) {
	r := m.in.result
	if !r.hasValue() || len(r.value.Load().Value) < largeResultBytes {
		return
	}
	waiting, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		select {
		case <-ShuttingDown(ctx): // the shutdown sends the remaining acks, within its own time limit
			cancel()
		case <-waiting.Done():
		}
	})
	_ = m.Wait(waiting) // the partition logs a lost ack
	cancel()
	watcher.Wait()
}

// Result is the record of a job's success.
type Result struct {
	Finished time.Time
	Duration time.Duration
	Worker   string
	Attempt  int
	// Value is the handler's value as JSON. It is nil if the handler has set none, or if ValueError is set.
	Value json.RawMessage
	// ValueError explains why the handler's value was not stored.
	ValueError string
}

// ErrNoValue means that a job has succeeded, but that its result has no value to decode.
var ErrNoValue = errors.New("the job has succeeded, but its result has no value")

// Decode unmarshals the result's value, or returns [ErrNoValue].
func (r *Result) Decode(into any) error {
	if len(r.Value) == 0 {
		return fmt.Errorf("%w: %s", ErrNoValue, cmp.Or(r.ValueError, "its handler did not set one"))
	}
	if err := json.Unmarshal(r.Value, into); err != nil {
		return fmt.Errorf("decode the result: %w", err)
	}
	return nil
}

func resultOf(w *queuewire.Result) *Result {
	if w == nil {
		return nil
	}
	return &Result{
		Finished: time.UnixMilli(w.FinishedMillis), Duration: time.Duration(w.DurationMillis) * time.Millisecond,
		Worker: w.Worker, Attempt: w.Attempt, Value: w.Value, ValueError: w.ValueError,
	}
}

// refOf returns Published.Ref.
func refOf(name, token string) string { return name + ":" + token }
