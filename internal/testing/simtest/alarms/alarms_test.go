//go:build processes && linux

package alarms

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/alerttest"
)

// symptoms is what an operator must see of a fault.
type symptoms struct {
	// alerts are the names of those that must fire together, without "Fanfold". If none of them pages, no other may.
	alerts string
	// label, if set, must be among the labels of a firing alert, such as listener="SQS".
	label string
	// stopsClients is set if clients that do nothing wrong cannot write or read. One of the alerts must then page.
	stopsClients bool
}

// fault is a row of TestAlarms.
type fault struct {
	name string
	symptoms
	finding string // a regular expression for one of alerttest.Findings; empty: there need be none
	setup
	cause func(*stage) (heal func())
}

// TestAlarms causes each fault, sees its alerts fire, heals it, and sees all alerts end.
func TestAlarms(t *testing.T) {
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			simulate(t, f.setup, func(s *stage) {
				s.Pass(time.Minute) // a counter's increase needs an earlier scrape
				heal := f.cause(s)
				w := watch{t: s.T, monitor: s.monitor, pass: s.Pass, step: 2 * time.Minute, patience: 90 * time.Minute}
				w.awaitAlerts(f.symptoms)
				s.wantFinding(f.finding)
				heal()
				w.awaitEnd(f.symptoms)
			})
		})
	}
}

func (s *stage) wantFinding(pattern string) {
	if pattern == "" {
		return
	}
	findings, err := alerttest.Findings(s.T.Context(), s.Client)
	s.T.Logf("findings: %q %v", findings, err)
	if !slices.ContainsFunc(findings, regexp.MustCompile(pattern).MatchString) {
		s.T.Errorf("no finding matches %#q", pattern)
	}
}

// watch polls a monitor, in virtual or in real time.
type watch struct {
	t              *testing.T
	monitor        *alerttest.Monitor
	pass           func(time.Duration)
	step, patience time.Duration
}

func (w watch) await(what string, done func([]alerttest.Alert) bool) {
	w.t.Helper()
	for began := time.Now(); ; {
		w.pass(max(w.step, time.Since(began)/4)) // each evaluation begins with the first scrape
		firing := w.monitor.Firing()
		if done(firing) {
			w.t.Logf("%s after at most %v: %v", what, time.Since(began).Round(time.Second), namesOf(firing))
			return
		}
		if time.Since(began) > w.patience {
			w.t.Fatalf("waited %v until %s, and these fire: %v", w.patience, what, firing)
		}
	}
}

func namesOf(alerts []alerttest.Alert) (names []string) {
	for _, a := range alerts {
		names = append(names, strings.TrimPrefix(a.Name, "Fanfold"))
	}
	return slices.Compact(names)
}

func (w watch) awaitAlerts(want symptoms) {
	w.t.Helper()
	w.await(want.alerts+" fire", func(firing []alerttest.Alert) bool {
		if !slices.ContainsFunc(firing, func(a alerttest.Alert) bool { return strings.Contains(a.Labels, want.label) }) {
			return false
		}
		names := namesOf(firing)
		return !slices.ContainsFunc(strings.Fields(want.alerts), func(name string) bool { return !slices.Contains(names, name) })
	})
}

func (w watch) awaitEnd(want symptoms) {
	w.t.Helper()
	w.await("all alerts end", func(firing []alerttest.Alert) bool { return len(firing) == 0 })
	if want.pages(alerttest.Supplied(w.t)) {
		return
	}
	for _, alert := range w.monitor.Fired() {
		if alert.Severity == "page" {
			w.t.Errorf("a fault that can wait has paged: %s", alert)
		}
	}
}

func (s symptoms) pages(severities map[string]string) bool {
	return slices.ContainsFunc(strings.Fields(s.alerts), func(name string) bool { return severities["Fanfold"+name] == "page" })
}

func TestEveryAlertHasAFault(t *testing.T) {
	all := map[string]symptoms{}
	for _, f := range faults {
		all[f.name] = f.symptoms
	}
	for _, f := range processFaults {
		all[f.name] = f.symptoms
	}
	severities := alerttest.Supplied(t)
	caused := map[string]bool{}
	for fault, s := range all {
		for name := range strings.FieldsSeq(s.alerts) {
			caused["Fanfold"+name] = true
		}
		if s.stopsClients && !s.pages(severities) {
			t.Errorf("the fault %q stops clients, but none of its alerts pages", fault)
		}
	}
	manual, err := os.ReadFile(filepath.Join(alerttest.Repository(t), "docs", "operation", "monitoring.md"))
	if err != nil {
		t.Fatal(err)
	}
	for name, severity := range severities {
		if !caused[name] {
			t.Errorf("no fault causes %s. Add a row to faults", name)
		}
		listed := fmt.Sprintf(" `%s`", name)
		if severity == "page" {
			listed = fmt.Sprintf(" **`%s`**", name)
		}
		if !strings.Contains(string(manual), listed) {
			t.Errorf("the table of alerts in monitoring.md lacks%s", listed)
		}
	}
}
