//go:build processes

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/pgtest"
)

// psqlCommand matches the lines of a dump that are meant for psql, not for the server.
var psqlCommand = regexp.MustCompile(`(?m)^\\.*$`)

// checkOutbox loads the sample's outbox table into PostgreSQL, and has today's relay publish the waiting rows.
// It does not run `outbox init`, because users do not run that again after an upgrade. The relay must bind the
// table to its cluster without any new grant, or honour the binding that the table has.
func (r *storedRelease) checkOutbox(t *testing.T) {
	pg := pgtest.Start(t)
	s := &outboxStage{T: t, pg: pg, db: pg.Connect(t), url: pg.URL("postgres"), name: "fanfold_outbox"}
	s.brokers.addresses = strings.Split(r.brokers, ",")

	// The dump clears the search path, so it gets a connection of its own.
	_, err := pg.Connect(t).Exec(t.Context(), psqlCommand.ReplaceAllString(r.listed("outbox.sql"), ""))
	s.must(err)
	if waiting := s.query("SELECT id FROM @ ORDER BY seq"); waiting != "job-1 job-2 job-3" {
		t.Fatalf("the table has the rows %q", waiting)
	}
	s.sql("INSERT INTO @ (topic, id, key, value) VALUES ('shipments', 'job-4', 'b', 'written today')")

	s.useLeastGrants()
	staging, _ := s.otherCluster()
	if r.outboxIsBound {
		staging.wantRefusal()
	}
	s.relay()
	s.awaitEmpty()
	staging.wantRefusal()
	jobs := succeed(t, "", "consume", "shipments", "-q", "-e", "-f", `%k|%s|%h\n`, "--brokers", r.brokers)
	for _, pattern := range []string{
		`(?s)a\|was relayed\|.*a\|text\|.*a\|bytes\|.*a\|urgent\|`, // the order of a key
		`a\|text\|.*ce_id=job-1`,
		`a\|text\|.*region=eu`,
		`a\|bytes\|.*ce_id=job-2`,
		`a\|urgent\|.*ce_id=job-3`,
		`a\|urgent\|.*fanfold\.priority=7`,
		`b\|written today\|.*ce_id=job-4`,
	} {
		if !regexp.MustCompile(pattern).MatchString(jobs) {
			t.Errorf("the published jobs do not match %s:\n%s", pattern, jobs)
		}
	}
}
