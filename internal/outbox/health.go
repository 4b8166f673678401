package outbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// notReadyAfter is how long a round may take, or a topic may fail, before the relay reports that it is not ready.
const notReadyAfter = 5 * time.Second

// A part is a relay task that can fail independently of the others.
type part string

const (
	partStart   part = "start"
	partLease   part = "lease"
	partRenewal part = "renewal"
	partRows    part = "rows"
	partCount   part = "count"
	partBrokers part = "brokers"
)

type fault struct {
	err           error
	since, logged time.Time
}

// health is what the tasks of a relay report.
type health struct {
	log       *slog.Logger
	published atomic.Int64
	mu        struct {
		sync.Mutex
		faults  map[part]fault
		roundAt time.Time
		// topicProblems holds messages about the topics whose rows are waiting.
		topicProblems []string
		// forbidden is set if the relay lacks permission to write a topic, and has published nothing since it became
		// active.
		forbidden           bool
		publishedAtTakeover int64
		topics              []TopicStatus
		counted             bool
	}
}

// report notes the result of a task. It logs a failure when it begins, once a minute, and when it ends.
func (h *health) report(ctx context.Context, of part, err error) {
	if ctx.Err() != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.note(of, err)
}

func (h *health) note(of part, err error) {
	f := h.mu.faults[of]
	if err == nil {
		if !f.logged.IsZero() {
			h.log.Info("the failure is over", "task", string(of), "after", time.Since(f.since).Round(time.Millisecond))
		}
		delete(h.mu.faults, of)
		return
	}
	if f.since.IsZero() {
		f.since = time.Now()
	}
	if time.Since(f.logged) > time.Minute || isPermanent(err) && !isPermanent(f.err) {
		f.logged = time.Now()
		message := "the relay cannot work, and keeps trying"
		if of == partRenewal {
			message = "the relay cannot renew its connections, and keeps trying"
		}
		h.log.Error(message, "task", string(of), "cause", err)
	}
	f.err = err
	h.mu.faults[of] = f
}

// failsFor returns for how long a task has failed, or 0.
func (h *health) failsFor(of part) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f, fails := h.mu.faults[of]; fails {
		return time.Since(f.since)
	}
	return 0
}

// roundDone records that the pump has completed a round. It returns the number of failing scans.
func (h *health) roundDone(topics map[string]*topic, stuck []*flight) (failingScans int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.note(partRows, nil)
	h.mu.roundAt = time.Now()
	h.mu.topicProblems = nil
	h.mu.forbidden = false
	nothingPublished := h.published.Load() == h.mu.publishedAtTakeover
	for _, t := range topics {
		for _, s := range t.scans {
			if s.sendFailure == nil {
				continue
			}
			failingScans++
			if time.Since(s.since) <= notReadyAfter {
				continue
			}
			if nothingPublished && errors.Is(s.sendFailure, errMayNotWrite) {
				h.mu.forbidden = true
			}
			if len(h.mu.topicProblems) < maxLoggedFailures {
				h.mu.topicProblems = append(h.mu.topicProblems, "the rows of "+t.name+" wait: "+s.sendFailure.Error())
			}
		}
	}
	if len(h.mu.topicProblems) == maxLoggedFailures && failingScans > maxLoggedFailures {
		h.mu.topicProblems = append(h.mu.topicProblems, fmt.Sprintf("the rows of up to %d more topics wait; see: fanfold outbox status", failingScans-maxLoggedFailures))
	}
	for _, f := range stuck[:min(len(stuck), maxLoggedFailures)] {
		if time.Since(f.stuckSince) > notReadyAfter {
			h.mu.topicProblems = append(h.mu.topicProblems, "the rows of "+f.topic+" wait: "+f.stuck.Error())
		}
	}
	return failingScans
}

// roleChanged forgets what the last rounds have found. A failure stays until a round or a check succeeds.
func (h *health) roleChanged() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.roundAt = time.Now()
	h.mu.topicProblems = nil
	h.mu.forbidden = false
	h.mu.publishedAtTakeover = h.published.Load()
}

func (h *health) isForbidden() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.forbidden
}

// faultTexts returns the error messages of the failing tasks, omitting the given task.
func (h *health) faultTexts(except part) (all []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for of, f := range h.mu.faults {
		// A renewal that hits the connection limit is only logged, because the limit may still allow all the
		// connections that the relay needs.
		if of != except && (of != partRenewal || !isTooManyConnections(f.err)) {
			all = append(all, strings.Join(strings.Fields(f.err.Error()), " "))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (h *health) setCount(topics []TopicStatus) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.topics = topics
	h.mu.counted = true
}

// problems returns why rows are not published now, or would not be if this relay took over.
func (r *Relay) problems() []string { return r.problemsExcept("") }

// problemsExcept leaves out the failure of one task.
func (r *Relay) problemsExcept(task part) []string {
	h := &r.health
	all := h.faultTexts(task)
	h.mu.Lock()
	defer h.mu.Unlock()
	if r.lease.held() {
		all = append(all, h.mu.topicProblems...)
		if stalled := time.Since(h.mu.roundAt); stalled > notReadyAfter+r.cfg.Poll {
			all = append(all, fmt.Sprintf("the relay has waited for the database for %v", stalled.Round(time.Second)))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Handler serves /healthz, /readyz and /metrics, with the meanings that they have at a broker.
func (r *Relay) Handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(r.collect), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "the process is running; /readyz reports whether it works")
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if problems := r.problems(); len(problems) > 0 {
			http.Error(w, strings.Join(problems, "\n"), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, r.role())
	})
	return mux
}

func (r *Relay) collect(out chan<- prometheus.Metric) {
	table := prometheus.Labels{"database": r.cfg.Database.name, "table": r.cfg.Database.table.String()}
	emit := func(name, help string, kind prometheus.ValueType, value float64) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, table), kind, value)
	}
	var active, waiting, refused, oldest float64
	if r.lease.held() {
		active = 1
	}
	r.health.mu.Lock()
	for _, t := range r.health.mu.topics {
		waiting += float64(t.Waiting)
		refused += float64(t.Refused)
		oldest = max(oldest, t.OldestSeconds)
	}
	counted := r.health.mu.counted && r.health.mu.faults[partCount].err == nil
	r.health.mu.Unlock()
	emit("fanfold_outbox_active", "1 if this relay is the active one.", prometheus.GaugeValue, active)
	emit("fanfold_outbox_problems", "Reasons why the relay is not ready.", prometheus.GaugeValue, float64(len(r.problems())))
	emit("fanfold_outbox_published_total", "Rows that brokers have confirmed.", prometheus.CounterValue, float64(r.health.published.Load()))
	if counted { // a stale count could hide a backlog
		emit("fanfold_outbox_waiting_rows", "Rows in the table that are not refused.", prometheus.GaugeValue, waiting)
		emit("fanfold_outbox_refused_rows", "Rows that wait for a person.", prometheus.GaugeValue, refused)
		emit("fanfold_outbox_oldest_row_seconds", "Age of the oldest row that is not refused.", prometheus.GaugeValue, oldest)
	}
}
