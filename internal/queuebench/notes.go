package queuebench

import (
	"fmt"
	"math"
)

// fewJobs is the number below which a 99th percentile is only the slowest job.
const fewJobs = 100

// Notes returns sentences without which a result would mislead. They name the flags of fanfold bench queue.
func (l *Load) Notes(r *Result) (notes []string) {
	if r.Groups == nil {
		return []string{"The run ended early: the figures leave out unfinished jobs, and loss was not checked."}
	}
	if r.CutShort {
		notes = append(notes, "The true times are longer: jobs still waited long after the end.")
	}
	if limit := l.limit(r); limit != "" {
		notes = append(notes, limit)
	}
	if l.Rate == 0 {
		notes = append(notes, "The times are those of full load. For latency, give a lower --rate.")
	}
	if r.Stored == nil || r.Stored.Count < fewJobs {
		notes = append(notes, fmt.Sprintf("Fewer than %d jobs were timed, too few for a P99. Raise --duration.", fewJobs))
	}
	return notes
}

// limit says what has held the rate down, if anything has.
func (l *Load) limit(r *Result) string {
	// A few jobs more or less are only a matter of where the time was cut.
	behind := func(rate float64) bool { return rate < 0.95*l.Rate-2/r.Seconds }
	needed := l.Rate * (1 + l.FailShare) * l.JobTime.Seconds()
	remedy := "Try more --workers."
	if l.Keys > 0 && l.Keys <= l.Workers {
		remedy = "Try more --workers, or more --keys if the queue keeps their order."
	}
	switch {
	case needed > float64(l.Workers):
		return fmt.Sprintf("The backlog grows: this load needs at least %.0f workers in each group.", math.Ceil(needed))
	case r.BacklogFull:
		return fmt.Sprintf("Publishers waited at the --backlog of %d. %s", r.MaxBacklog, remedy)
	case l.Rate == 0:
		return "Each publisher waits for its job to be stored, so more --publishers may reach more."
	case behind(r.PublishedPerSecond):
		return "The publishers fell behind the --rate. Try more --publishers."
	case behind(r.JobsPerSecond / float64(l.Groups)):
		return "The workers fell behind the --rate. " + remedy
	}
	return ""
}
