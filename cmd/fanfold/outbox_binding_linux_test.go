//go:build processes

package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/pgtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// otherCluster returns the same outbox with a new broker, which has the topic too.
func (s *outboxStage) otherCluster() (*outboxStage, *server) {
	broker := newServer(s.T)
	broker.start()
	broker.createTopic(s.name, 1)
	other := *s
	other.brokers = broker.access
	return &other, broker
}

// wantRefusal checks that a relay for the stage's brokers does not start.
func (s *outboxStage) wantRefusal() {
	s.Helper()
	r := s.relay()
	ctx, cancel := context.WithTimeout(s.Context(), awaitWithin)
	defer cancel()
	if status, err := r.Wait(ctx); status != exitFailed || err != nil {
		s.Fatalf("the relay of another cluster: status %d, %v", status, err)
	}
	want(s.T, r.Stderr(), "is bound to cluster", s.named("fanfold outbox rebind --table @"))
}

func (s *outboxStage) rebind(flags ...string) string {
	s.Helper()
	return s.outbox(exitOK, append([]string{"rebind", "--brokers", strings.Join(s.brokers.addresses, ",")}, flags...)...)
}

func outboxSecondCluster(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	s.useLeastGrants()
	staging, _ := s.otherCluster()
	want(s.T, s.outbox(exitFailed, "status"), "not bound yet")
	first := s.relay()
	s.awaitPage(first, "/readyz", "200 active")
	staging.wantRefusal()
	s.must(first.Terminate())
	awaitEnd(s.T, first.Process)
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'before')")
	staging.wantRefusal() // the binding outlives the lease

	second := s.relay()
	s.awaitEmpty()
	want(s.T, s.rebind(), "already bound")
	want(s.T, s.outbox(exitFailed, "rebind", "--brokers", s.brokers.addresses[0]+","+staging.brokers.addresses[0]), "two clusters")
	want(s.T, staging.rebind(), "instead of")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'after')")
	s.awaitPage(second, "/readyz", "503", "is bound to cluster")
	s.awaitStatus(exitFailed, "a relay is running, but cannot work", "outbox rebind")
	staging.relay()
	s.awaitEmpty()
	s.awaitStatus(exitOK)
	s.wantValues("@", "before")
	staging.wantValues("@", "after")
}

// During a deploy, relays of the last release and of this one take over from each other.
func outboxBesideLastRelease(s *outboxStage) {
	longtest.FromCI(s.T, "it builds the last release")
	s.alternateWith(proctest.LastRelease, func() { want(s.T, s.rebind(), "already bound") })
}

// Release 0.6 is the oldest whose relay keeps the binding.
func outboxBesideFirstBoundRelease(s *outboxStage) {
	longtest.FromCI(s.T, "it builds an old release")
	s.alternateWith(proctest.HistoriesRelease, func() { want(s.T, s.rebind(), "already bound") })
}

// A relay of 0.5 does not know the binding, and erases it while it is active.
func outboxBesideUnboundRelease(s *outboxStage) {
	longtest.FromCI(s.T, "it builds an old release")
	s.alternateWith(proctest.MirrorsRelease, func() {
		want(s.T, s.outbox(exitFailed, "rebind", "--brokers", s.brokers.addresses[0]), "would erase the binding")
	})
}

// alternateWith has a relay of a release take over from today's, and hand back. check runs while it is active.
func (s *outboxStage) alternateWith(release string, check func()) {
	s.fanfold("topic create @ --partitions 1")
	s.useLeastGrants()
	old := *s
	old.via = []string{"sh", "-c", `shift; exec "$0" "$@"`, proctest.ReleaseBinary(s.T, release)}
	active := s.relay()
	s.awaitPage(active, "/readyz", "200 active")
	for i, stage := range []*outboxStage{&old, s} {
		next := stage.relay()
		await(s.T, "the next relay stands by", func() bool { return strings.Contains(next.Stderr(), "this relay is standby") })
		s.must(active.Terminate())
		awaitEnd(s.T, active.Process)
		active = next
		s.sql(fmt.Sprintf("INSERT INTO @ (topic, value) VALUES ('@', %d)", i))
		s.awaitEmpty()
		s.awaitStatus(exitOK)
		if stage == &old {
			check()
		}
	}
	s.wantValues("@", "0 1")
	want(s.T, s.rebind(), "already bound")
}

// Another cluster appears at the brokers' address while the relay runs.
func outboxReplacedCluster(s *outboxStage) {
	s, broker := s.otherCluster()
	r := s.relay()
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'before')")
	s.awaitEmpty()
	s.must(syscall.Kill(r.PID(), syscall.SIGSTOP)) // so that it keeps its lease and its route
	broker.stop()
	s.must(os.RemoveAll(broker.dataDir))
	broker.start()
	broker.createTopic(s.name, 1)
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'after')")
	s.must(syscall.Kill(r.PID(), syscall.SIGCONT))
	s.awaitPage(r, "/readyz", "503", "is bound to cluster")
	s.awaitQuery("SELECT value FROM @", "after")
	s.rebind()
	s.awaitEmpty()
	s.wantValues("@", "after")
}

func outboxBrokersDown(s *outboxStage) {
	s, broker := s.otherCluster()
	r := s.relay()
	s.awaitPage(r, "/readyz", "200 active")
	broker.stop()
	s.awaitStatus(exitFailed, "a relay is running, but cannot work", "no broker is responding")
	s.sql("DELETE FROM @_relay") // as if no relay had ever been active
	s.awaitStatus(exitFailed, "a relay is running, but cannot work", "no broker is responding")
	broker.start()
	s.awaitStatus(exitOK)
	s.must(r.Terminate())
	s.awaitStatus(exitFailed, "none; start one")
}

func outboxOtherSchema(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	tenant := s.named("tenant.@")
	s.outbox(exitOK, "init", "--table", tenant)
	s.sql(`CREATE SCHEMA unrelated; CREATE TABLE unrelated.@ AS SELECT 1 AS topic`)
	r := s.relay()
	s.awaitStatus(exitOK, "tenant.@ is empty and has no relay")
	await(s.T, "the relay logs the table", func() bool { return strings.Contains(r.Stderr(), tenant) })
	s.sql("INSERT INTO tenant.@ (topic) VALUES ('@')")
	s.awaitStatus(exitFailed, "tenant.@ has rows that no relay publishes", "write to public.@")

	migration := s.pg.Connect(s.T)
	s.sqlIn(migration, "BEGIN; LOCK TABLE tenant.@")
	s.awaitStatus(exitOK, "tenant.@ may have no relay")
	s.sqlIn(migration, "ROLLBACK")

	s.awaitPage(s.relay("--table", tenant), "/readyz", "200 active")
	if out := s.outbox(exitOK, "status"); strings.Contains(out, "warning") {
		s.Errorf("each outbox has its relay: %s", out)
	}
	s.useLeastGrants()
	s.awaitStatus(exitOK, "tenant.@ may have no relay (this user cannot read")
}

// The recommended set-up, by a user who owns the schema but may create no other.
func outboxOwnSchema(s *outboxStage) {
	s.sql("CREATE DATABASE @")
	s.sql("CREATE USER @ PASSWORD '" + pgtest.Password + "'; GRANT CREATE ON DATABASE @ TO @")
	s.url = strings.Replace(s.pg.URL(s.name), "/postgres?", s.named("/@?"), 1)
	want(s.T, s.outbox(exitOK, "init", "--table", "fanfold.outbox"), "created")
	want(s.T, s.outbox(exitFailed, "status", "--table", "fanfold_outbox"), "write --table fanfold.outbox")
	s.sql("REVOKE CREATE ON DATABASE @ FROM @")
	want(s.T, s.outbox(exitFailed, "init", "--table", "second.outbox"), "on the database for a new schema")
	want(s.T, s.outbox(exitOK, "init", "--table", "fanfold.fanfold_outbox"), "created")
	want(s.T, s.outbox(exitFailed, "status", "--table", "fanfold.outbox"), "fanfold.fanfold_outbox is empty and has no relay")
}
