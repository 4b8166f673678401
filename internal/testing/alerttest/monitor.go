package alerttest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// ScrapeInterval is that of deploy/prometheus/prometheus.yml.
const ScrapeInterval = 15 * time.Second

// Target is a process that is scraped.
type Target struct {
	Job      string // fanfold or fanfold-outbox
	Instance string
	URL      string // of /metrics, with the user and the password if it needs them
	Via      http.RoundTripper
}

// Config configures a Monitor.
type Config struct {
	Targets []Target
	// OnlyOutbox leaves out the rules for brokers, which report that no broker is scraped.
	OnlyOutbox bool
	// Interval is the time between scrapes, and between evaluations of the rules. Zero means ScrapeInterval.
	Interval time.Duration
	// LongestWait replaces each longer `for` of the rules. Nothing else in them is changed. Zero leaves them as they are.
	LongestWait time.Duration
}

// Monitor stands in for Prometheus.
type Monitor struct {
	t     testing.TB
	cfg   Config
	files []string // the names of the rule files
	rules string   // the text of all rule files, to tell which metrics they read
	dir   string   // has the rule files for promtool
	began time.Time

	mu struct {
		sync.Mutex
		jobs map[string]string // the new names of jobs; see RenameJob
		// scrapes has the values of all targets by series, for each interval since began.
		scrapes []map[string]string
	}
}

// Require skips a test if promtool is not installed.
func Require(t testing.TB) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip("promtool is not installed; it is part of Prometheus, and .ci/run installs it")
	}
}

// Start scrapes the targets until the test ends.
func Start(t testing.TB, cfg Config) *Monitor {
	t.Helper()
	Require(t)
	cfg.Interval = cmp.Or(cfg.Interval, ScrapeInterval)
	m := &Monitor{t: t, cfg: cfg, dir: t.TempDir(), began: time.Now()}
	m.mu.jobs = map[string]string{}
	m.files = ruleFiles
	if cfg.OnlyOutbox {
		m.files = []string{outboxRules}
	}
	for _, name := range m.files {
		text := shortenWaits(t, readRules(t, name), cfg.LongestWait)
		must(t, os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
		m.rules += text
	}
	m.scrapeAll(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for next := m.began.Add(cfg.Interval); wait.For(t.Context(), time.Until(next)); next = next.Add(cfg.Interval) {
			m.scrapeAll(t.Context())
		}
	})
	t.Cleanup(running.Wait)
	return m
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// scrapeTimeout is Prometheus's default.
const scrapeTimeout = 10 * time.Second

func (m *Monitor) scrapeAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	pages := make([]string, len(m.cfg.Targets))
	var running sync.WaitGroup
	for i, target := range m.cfg.Targets {
		running.Go(func() { pages[i] = scrape(ctx, target) })
	}
	running.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	values := map[string]string{}
	for i, target := range m.cfg.Targets {
		target.Job = cmp.Or(m.mu.jobs[target.Job], target.Job)
		m.parse(pages[i], target, values)
	}
	m.mu.scrapes = append(m.mu.scrapes, values)
}

// RenameJob gives the targets of a job another name, from the next scrape on.
func (m *Monitor) RenameJob(from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.jobs[from] = to
}

// scrape returns a target's page of metrics, with the series up that Prometheus adds.
func scrape(ctx context.Context, target Target) string {
	const down = "up 0\n"
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.URL, nil)
	if err != nil {
		return down
	}
	resp, err := (&http.Client{Transport: target.Via}).Do(req)
	if err != nil {
		return down
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return down
	}
	return "up 1\n" + string(page)
}

// parse adds a page's samples to values. To save time, it leaves out the metrics that no rule reads.
func (m *Monitor) parse(page string, target Target, values map[string]string) {
	for line := range strings.Lines(page) {
		space := strings.LastIndexByte(line, ' ')
		if space < 0 || line[0] == '#' {
			continue
		}
		name, labels, _ := strings.Cut(line[:space], "{")
		if strings.Contains(m.rules, name+"{") {
			series := fmt.Sprintf("%s{job=%q,instance=%q,%s}", name, target.Job, target.Instance, strings.TrimSuffix(labels, "}"))
			values[series] = strings.TrimSpace(line[space:])
		}
	}
}

// Alert is an alert that fires.
type Alert struct {
	Name     string
	Severity string
	Labels   string // all of them, as Prometheus prints them
}

func (a Alert) String() string { return a.Labels }

// Firing returns the alerts that fire as of the last scrape.
func (m *Monitor) Firing() []Alert {
	m.t.Helper()
	return m.query(`ALERTS{alertstate="firing"}`)
}

// Fired returns the alerts that have fired at any time.
func (m *Monitor) Fired() []Alert {
	m.t.Helper()
	return m.query(`max_over_time(ALERTS{alertstate="firing"}[1y])`)
}

var (
	labelsOfAlert = regexp.MustCompile(`\{.*?alertname="(\w+)".*?severity="(\w+)".*?\}`)
	// promtoolResult finds the samples in the report of a test that has expected none.
	promtoolResult = regexp.MustCompile(`(?m)^\s*got: (.*)$`)
)

// query evaluates the rules over all scrapes, and then an expression that selects alerts. promtool can evaluate rules
// only as a test. So the test expects no result, and the result is read from its failure.
func (m *Monitor) query(expr string) (alerts []Alert) {
	m.t.Helper()
	input, last := m.recording()
	test, err := json.Marshal(map[string]any{ // JSON is YAML too
		"rule_files":          m.files,
		"evaluation_interval": seconds(m.cfg.Interval),
		"tests": []any{map[string]any{
			"start_timestamp":  m.began.Unix(),
			"interval":         seconds(m.cfg.Interval),
			"input_series":     input,
			"promql_expr_test": []any{map[string]any{"expr": expr, "eval_time": seconds(last)}},
		}},
	})
	must(m.t, err)
	file := filepath.Join(m.dir, "recording.yml")
	must(m.t, os.WriteFile(file, test, 0o600))
	out, err := exec.CommandContext(m.t.Context(), "promtool", "test", "rules", file).CombinedOutput()
	if err == nil {
		return nil
	}
	if result := promtoolResult.FindSubmatch(out); result != nil {
		for _, match := range labelsOfAlert.FindAllStringSubmatch(string(result[1]), -1) {
			alerts = append(alerts, Alert{Labels: match[0], Name: match[1], Severity: match[2]})
		}
	}
	if len(alerts) == 0 {
		m.t.Fatalf("promtool, which must be of Prometheus 3.9 or later: %v\n%s", err, out)
	}
	return alerts
}

func seconds(d time.Duration) string { return fmt.Sprint(int(d.Seconds()), "s") }

// inputSeries is a series in the notation of promtool's tests.
type inputSeries struct {
	Series string `json:"series"`
	Values string `json:"values"`
}

// recording returns all series, and the time from the first scrape to the last.
func (m *Monitor) recording() (input []inputSeries, last time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	rows := map[string][]string{}
	for i, values := range m.mu.scrapes {
		for series, value := range values {
			if rows[series] == nil {
				rows[series] = slices.Repeat([]string{"_"}, len(m.mu.scrapes)+1)
			}
			rows[series][i] = value
			rows[series][i+1] = "stale" // as Prometheus marks a series that the next scrape lacks
		}
	}
	for series, row := range rows {
		input = append(input, inputSeries{series, strings.Join(row, " ")})
	}
	return input, time.Duration(len(m.mu.scrapes)-1) * m.cfg.Interval
}

// UntilScrape returns the time until the next scrape begins.
func (m *Monitor) UntilScrape() time.Duration {
	return m.cfg.Interval - time.Since(m.began)%m.cfg.Interval
}
