//go:build processes && unix

package main

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/alerttest"
)

// soakSettles is how long a fault may show after its end, while clients reconnect and leaders return.
const soakSettles = 45 * time.Second

// provoked matches the alerts, findings and log lines that the soak's clients cause on purpose.
var provoked = regexp.MustCompile(strings.Join([]string{
	// Workers fail more than a tenth of the deliveries, and reject some jobs.
	`\((failing|dead_jobs)\)|Fanfold(JobsFailing|NewDeadLetters|DeadLettersGrew)|state="poison"`,
	// Visitors commit once and leave, so retention overtakes their groups.
	`visitor-\d|already deleted" topic=` + visitsTopic,
	// The endpoint fails one request in ten.
	`a push has failed.*500 Internal|endpoint of SNS has failed.*status 500|^warning \(sns\)`,
	// Passing queues get their jobs before their workers, and the ticks have no workers.
	`(` + passingPrefix + `|"` + ticksQueue + `").*no consumers|FanfoldNoConsumers.*"` + ticksQueue + `"`,
	// The status always has this figure.
	`^note .* in tiered storage, `,
}, "|"))

// soakSilence checks what TestSilence of internal/testing/simtest/alarms does, with real processes: no alert fires, and
// between the faults there is no finding and no warning in a log.
type soakSilence struct {
	*soak
	monitor  *alerttest.Monitor
	operator *admin.Client
	from     time.Time       // when the last fault must have stopped showing
	seen     map[string]bool // the findings of the last check, without their figures
}

func (s *soak) beginSilence() *soakSilence {
	login := admin.Security{TLS: s.logins.tls, User: "admin", Password: soakPassword}
	operator, err := admin.Connect(s.life, admin.Options{Brokers: s.fleet.addresses, Timeout: soakStall, Version: "test", Security: login})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(operator.Close)
	var targets []alerttest.Target
	for i, ports := range s.ports {
		targets = append(targets, alerttest.Target{Job: "fanfold", Instance: fmt.Sprint("node", i+1), URL: "https://" + ports.http + "/metrics", Via: s.webAs("viewer")})
	}
	q := &soakSilence{soak: s, operator: operator, monitor: alerttest.Start(s.t, alerttest.Config{Targets: targets})}
	q.faultEnded() // the clients have just started
	return q
}

func (q *soakSilence) faultEnded() {
	q.from = time.Now().Add(soakSettles)
	q.seen = nil
}

var (
	timeOfLogLine = regexp.MustCompile(`^time=(\S+)`)
	numbersInText = regexp.MustCompile(`[\d.,]+`)
)

// check does nothing until the last fault has settled.
func (q *soakSilence) check() {
	if time.Now().Before(q.from) {
		return
	}
	var findings []string
	q.eventually("list the findings", func() (err error) { // it fails if a group is deleted meanwhile
		findings, err = alerttest.Findings(q.life, q.operator)
		return err
	})
	// The replicas of a new topic take a moment to be in sync, so a finding counts if the next check has it too.
	before := q.seen
	q.seen = map[string]bool{}
	for _, line := range findings {
		kind := numbersInText.ReplaceAllString(line, "")
		q.seen[kind] = true
		if before[kind] {
			q.report("a finding", line)
		}
	}
	for i, node := range q.fleet.nodes {
		for _, line := range node.logged("level=WARN") {
			stamp := timeOfLogLine.FindStringSubmatch(line)
			if at, err := time.Parse(time.RFC3339, stamp[1]); err != nil || at.After(q.from) {
				q.report(fmt.Sprint("node ", i+1), line)
			}
		}
	}
}

// checkAlerts covers the faults too, because each is shorter than the alerts' waiting times.
func (q *soakSilence) checkAlerts() {
	for _, alert := range q.monitor.Fired() {
		q.report("an alert", alert.Labels)
	}
}

func (q *soakSilence) report(from, line string) {
	if !provoked.MatchString(line) {
		q.t.Errorf("the cluster is not silent: %s: %s", from, line)
	}
}
