//go:build processes

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/pgtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// An outboxStage is an outbox of its own. In its statements and commands, @ stands for the name of its table,
// which is also that of its first topic.
type outboxStage struct {
	*testing.T
	brokers access
	pg      *pgtest.Server
	db      *pgx.Conn
	url     string
	name    string
	via     []string // a program that becomes the relay
}

func newOutboxStage(t *testing.T, brokers access, pg *pgtest.Server, name string) *outboxStage {
	brokers.t = t
	s := &outboxStage{T: t, brokers: brokers, pg: pg, db: pg.Connect(t), url: pg.URL("postgres"), name: name}
	s.outbox(exitOK, "init")
	return s
}

func (s *outboxStage) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *outboxStage) named(text string) string { return strings.ReplaceAll(text, "@", s.name) }

func (s *outboxStage) sql(statements string) { s.Helper(); s.sqlIn(s.db, statements) }

func (s *outboxStage) sqlIn(conn *pgx.Conn, statements string) {
	s.Helper()
	_, err := conn.Exec(s.Context(), s.named(statements))
	s.must(err)
}

// query returns the values of a column, with spaces between.
func (s *outboxStage) query(query string) string {
	s.Helper()
	rows, _ := s.db.Query(s.Context(), s.named(query))
	values, err := pgx.CollectRows(rows, pgx.RowTo[any])
	s.must(err)
	return strings.TrimSpace(fmt.Sprintln(values...))
}

func (s *outboxStage) awaitQuery(query, want string) {
	s.Helper()
	await(s.T, query+" gives "+want, func() bool { return s.query(query) == want })
}

func (s *outboxStage) awaitEmpty() { s.Helper(); s.awaitQuery("SELECT count(*) FROM @", "0") }

// fanfold runs a verb at the brokers.
func (s *outboxStage) fanfold(line string) {
	s.Helper()
	succeed(s.T, "", append(strings.Fields(s.named(line)), "--brokers", strings.Join(s.brokers.addresses, ","))...)
}

// outbox runs a verb of the outbox, and returns both its outputs.
func (s *outboxStage) outbox(status int, args ...string) string {
	s.Helper()
	r := fanfold(s.T, "", slices.Concat([]string{"outbox", "--database", s.url, "--table", s.name}, args)...)
	if out := r.stdout + r.stderr; r.status != status || strings.Contains(out, pgtest.Password) {
		s.Fatalf("outbox %q: status %d: %s", args, r.status, out)
	}
	return r.stdout + r.stderr
}

// awaitStatus waits until `outbox status` has an exit status and prints all texts.
func (s *outboxStage) awaitStatus(status int, texts ...string) {
	s.Helper()
	await(s.T, fmt.Sprintf("outbox status exits with %d and has %q", status, texts), func() bool {
		r := fanfold(s.T, "", "outbox", "status", "--database", s.url, "--table", s.name)
		pause(s.Context(), 100*time.Millisecond) // each run costs the shared server two logins
		return r.status == status && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(r.stdout, s.named(text)) })
	})
}

// useLeastGrants makes later commands and relays use exactly the grants that the manual has named since 0.5.
func (s *outboxStage) useLeastGrants() {
	s.sql("CREATE USER @ PASSWORD '" + pgtest.Password + "'; GRANT SELECT, UPDATE, DELETE ON @ TO @; GRANT SELECT, INSERT, UPDATE ON @_relay TO @")
	s.url = s.pg.URL(s.name)
}

type relayProcess struct {
	*proctest.Process
	http string
}

func (s *outboxStage) relay(flags ...string) relayProcess {
	address := unusedAddress(s.T)
	p := startProgram(s.T, proctest.Options{
		Args: append([]string{"outbox", "relay", "--table", s.name, "--http-listen", address, "--brokers", strings.Join(s.brokers.addresses, ",")}, flags...),
		Env:  []string{databaseVariable + "=" + s.url}, Limit: processLimit(), Via: s.via,
	})
	s.Cleanup(func() {
		if log := p.Stderr(); s.Failed() || strings.Contains(log, pgtest.Password) || strings.Contains(log, "panic") {
			s.Errorf("the relay's log:\n%s", log[max(len(log)-3000, 0):])
		}
	})
	return relayProcess{p, address}
}

// awaitPage waits until the relay's answer, which begins with its status, has all texts.
func (s *outboxStage) awaitPage(r relayProcess, path string, texts ...string) {
	s.Helper()
	web := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	await(s.T, fmt.Sprintf("%s has %q", path, texts), func() bool {
		resp, err := web.Get("http://" + r.http + path)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // a part lacks the texts
		page := fmt.Sprintf("%d %s", resp.StatusCode, body)
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(page, s.named(text)) })
	})
}

func (s *outboxStage) records(topic string) (all []*kgo.Record) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), readyWithin)
	defer cancel()
	_, _, err := s.brokers.readAll(ctx, s.named(topic), func(r *kgo.Record) { all = append(all, r) })
	s.must(err)
	return all
}

// wantValues compares the beginnings of the values in a topic with one partition. A relay may repeat one.
func (s *outboxStage) wantValues(topic, want string) {
	s.Helper()
	var got []string
	for _, r := range s.records(topic) {
		if value := string(r.Value[:min(len(r.Value), 8)]); !slices.Contains(got, value) {
			got = append(got, value)
		}
	}
	if strings.Join(got, " ") != want {
		s.Fatalf("%s has %q, want %s", topic, got, want)
	}
}

func TestOutbox(t *testing.T) {
	t.Parallel()
	pg := pgtest.Start(t, "max_connections=200")
	broker := newServer(t)
	broker.start()
	for _, story := range []struct {
		name string
		run  func(*outboxStage)
	}{
		{"takeover", outboxTakeover},
		{"silent_link", outboxSilentLink},
		{"second_cluster", outboxSecondCluster},
		{"replaced_cluster", outboxReplacedCluster},
		{"last_release", outboxBesideLastRelease},
		{"release_0_6", outboxBesideFirstBoundRelease},
		{"release_0_5", outboxBesideUnboundRelease},
		{"brokers_down", outboxBrokersDown},
		{"other_schema", outboxOtherSchema},
		{"own_schema", outboxOwnSchema},
		{"locked_batch", outboxLockedBatch},
		{"vetoed", outboxVetoedDelete},
		{"kept", outboxKeptRows},
		{"idle", outboxIdlePolls},
		{"topics", outboxTopicsInTrouble},
		{"partition", outboxFullPartition},
		{"locks", outboxLockedRow},
		{"locked_retry", outboxLockedRetry},
		{"rewrite", outboxRewrittenTable},
		{"hidden", outboxHiddenRows},
		{"replaced", outboxReplacedRows},
		{"work", outboxWorkIsLinear},
		{"no_delete", outboxDeleteFails},
		{"restored", outboxRestoredRows},
		{"refused", outboxRefusedRows},
		{"late", outboxLateCommits},
		{"same", outboxSameAsPublish},
		{"plain", outboxPlainInsert},
		{"mistakes", outboxMistakes},
	} {
		t.Run(story.name, func(t *testing.T) {
			t.Parallel()
			story.run(newOutboxStage(t, broker.access, pg, story.name))
		})
	}
}
