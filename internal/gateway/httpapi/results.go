package httpapi

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// resultsHeader, with the value "explicit", keeps a missing or null result from recording a success without a value.
// The libraries send it, because they drop the values of jobs that they took before the queue kept results.
const resultsHeader = "Fanfold-Results"

// warningHeader tells a worker that the ack counts, but that its results were not stored.
const warningHeader = "Fanfold-Warning"

// jobResult is an element of the results of an ack.
type jobResult struct {
	Value          json.RawMessage `json:"value"`
	ValueError     string          `json:"value_error"`
	DurationMillis *float64        `json:"duration_ms"`
}

// plainSuccess is the report for a job whose ack has no results. It is never changed.
var plainSuccess = &queuewire.ResultReport{DurationMillis: -1}

func (r *request) decodeWithResults(into any) error {
	const levelsAroundValue = 3 // the body, its array of results, and one result
	return r.decodeOutlined(into, queuewire.JSONOutline(r.body, levelsAroundValue))
}

// resultReports returns Outcome.Results for an ack of that many receipts.
func (r *request) resultReports(receipts int, results []*jobResult) []*queuewire.ResultReport {
	isExplicit := strings.EqualFold(r.http.Header.Get(resultsHeader), "explicit")
	switch {
	case results != nil && len(results) != receipts:
		r.fail("results has %d elements for %d receipts; give one for each receipt, with {} for no value", len(results), receipts)
		return nil
	case results == nil && isExplicit:
		return nil
	case !r.queues.KeepsResults(r.queue()):
		if results != nil && r.queues.May(r.caller, queueapi.Need{Op: queueapi.OpTake, Queue: r.queue()}) {
			r.w.Header().Set(warningHeader, "the results are not stored; set keep_results on the queue")
		}
		return nil
	}
	unreported := plainSuccess
	if isExplicit {
		unreported = nil
	}
	reports := slices.Repeat([]*queuewire.ResultReport{unreported}, receipts)
	for i, result := range results {
		if result == nil {
			continue
		}
		// The leader checks the limits. It needs only the start of a value to see that it is too large.
		value := result.Value[:min(len(result.Value), queuewire.MaxResultBytes+1)]
		reports[i] = &queuewire.ResultReport{DurationMillis: -1, Value: string(value), ValueError: queuewire.ClipReason(result.ValueError)}
		if result.DurationMillis != nil {
			reports[i].DurationMillis = int64(*result.DurationMillis)
		}
	}
	return reports
}

// maySendResults refuses a large body before it is read, if the caller is not a worker of the queue.
func (r *request) maySendResults() error {
	if size := r.http.ContentLength; size >= 0 && size <= maxOtherBody {
		return nil
	}
	return r.queues.Allow(r.caller, queueapi.Need{Op: queueapi.OpTake, Queue: r.queue()})
}
