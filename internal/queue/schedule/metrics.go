package schedule

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/protocol"
)

// metrics have no label for the schedule, because there may be 100,000. The log and the list name them.
type metrics struct {
	published, missed, overlaps prometheus.Counter
	failing                     prometheus.Gauge
	lateness                    prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer) metrics {
	with := promauto.With(reg)
	ticks := with.NewCounterVec(prometheus.CounterOpts{
		Name: "fanfold_schedule_ticks_total", Help: "Ticks of schedules, by what became of them: published, missed or overlap.",
	}, []string{"outcome"})
	return metrics{
		published: ticks.WithLabelValues("published"), missed: ticks.WithLabelValues("missed"), overlaps: ticks.WithLabelValues("overlap"),
		failing: with.NewGauge(prometheus.GaugeOpts{
			Name: "fanfold_schedules_failing", Help: "Schedules that cannot publish, in partitions that this node leads.",
		}),
		lateness: with.NewHistogram(prometheus.HistogramOpts{
			Name: "fanfold_schedule_lateness_seconds", Help: "Time from a tick until its job is committed.",
			Buckets: []float64{0.01, 0.1, 1, 10, 60, 3600},
		}),
	}
}

// report notes why a schedule cannot publish, or with nil that it can. The caller holds mu.
func (s *Scheduler) report(e *entry, err error) {
	if err == nil {
		if e.failures > 0 {
			s.metrics.failing.Dec()
		}
		e.failures, e.problem = 0, ""
		return
	}
	e.failures, e.problem = e.failures+1, textOf(err)
	switch e.failures {
	case 1: // this is usual when a leader changes
		s.metrics.failing.Inc()
	case 2:
		s.cfg.Host.Log.Warn("a schedule cannot publish, and keeps trying", "schedule", e.name, "cause", e.problem)
	}
}

// Findings reports this node's schedules that keep failing.
func (s *Scheduler) Findings() (found []finding.Finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, e := range s.mu.entries {
		if e.failures < 2 { // as for the log
			continue
		}
		if def, err := Find(s.mu.image, name); err == nil {
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: def.Topic, Name: name,
				What: fmt.Sprintf("schedule %q cannot publish its jobs: %s", name, e.problem),
				Fix:  "see the details: fanfold schedule describe " + name,
			})
		}
	}
	return found
}

func textOf(err error) string {
	if e, ok := errors.AsType[*protocol.Error](err); ok {
		return e.Message
	}
	return err.Error()
}
