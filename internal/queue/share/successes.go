package share

import "github.com/fanfold/fanfold/internal/formats/queuewire"

// Success is an accepted record whose worker has reported a result.
type Success struct {
	Offset int64
	queuewire.Result
}

// successOverhead is roughly the size of a Success without its value.
const successOverhead = 128

// noteSuccesses is called just before acquired records are finished, while their attempts are still known.
func (p *Partition) noteSuccesses(first, last int64, report *queuewire.ResultReport) {
	for r := range overlapping(p.runs.at, first, last) {
		attempt := p.attemptOf(r)
		result := queuewire.Result{
			FinishedMillis: p.wall(p.now).UnixMilli(), DurationMillis: report.DurationMillis, Worker: attempt.Worker,
			Attempt: max(r.attempts(), 1), ValueError: report.ValueError,
		}
		if report.DurationMillis < 0 {
			result.DurationMillis = attempt.DurationMillis
		}
		if report.Value != "" {
			result.Value = []byte(report.Value)
		}
		for offset := max(first, r.first); offset <= min(last, r.last); offset++ {
			p.successes = append(p.successes, Success{offset, result})
			p.successBytes += successOverhead + len(report.Value) + len(report.ValueError)
		}
	}
}

// TakeSuccesses returns the successes since its last call. Call it with each Flush, and store them before the changes,
// so that no stored state has a finished job whose result is missing.
func (p *Partition) TakeSuccesses() []Success {
	all := p.successes
	p.successes = nil
	p.successBytes = 0
	return all
}

// SuccessBytes returns the approximate size of the successes that have not been taken yet.
func (p *Partition) SuccessBytes() int { return p.successBytes }

// HasEnded reports whether a record will not be delivered again. That state may not be stored yet.
func (p *Partition) HasEnded(offset int64) bool {
	if offset >= p.end {
		return false
	}
	r := p.at(offset)
	return r == nil || r.status.finished() || r.status == Archiving || r.stop == Cancelled
}
