//go:build processes

package main

import (
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/pgtest"
)

// One key fills its partition. The keys of the other partitions go on, and no row passes another of its key.
func outboxFullPartition(s *outboxStage) {
	s.fanfold("queue create @ --partitions 4 --max-length 400")
	s.sql("INSERT INTO @ (topic, key, value) SELECT '@', 'hot', n FROM generate_series(1, 100) n")
	r := s.relay()
	s.awaitEmpty()
	full := s.records("@")[0].Partition
	s.sql(`INSERT INTO @ (topic, key, value) SELECT '@', 'hot', n FROM generate_series(101, 150) n;
		INSERT INTO @ (topic, key, value) SELECT '@', unnest(ARRAY['hot', 'key-' || n % 20, NULL]), n FROM generate_series(151, 190) n`)
	s.awaitQuery("SELECT count(*) FROM @ WHERE key IS NULL", "0")
	s.awaitPage(r, "/readyz", "503", "the queue is full")
	passed := 0
	for _, record := range s.records("@") {
		if record.Key != nil && record.Partition != full {
			passed++
		}
	}
	if waiting := s.query("SELECT count(*) FROM @"); passed < 20 || waiting != strconv.Itoa(90+40-passed) {
		s.Errorf("%d rows of other partitions are published, and %s wait", passed, waiting)
	}

	s.fanfold("queue create @ --max-length 4000")
	s.sql("INSERT INTO @ (topic, key, value) SELECT '@', 'hot', n FROM generate_series(191, 200) n")
	s.awaitEmpty()
	s.awaitPage(r, "/readyz", "200 active")
	last := map[string]int{}
	records := s.records("@")
	for _, record := range records {
		n, _ := strconv.Atoi(string(record.Value))
		if record.Key != nil && n <= last[string(record.Key)] {
			s.Errorf("of key %s, %d comes after %d", record.Key, n, last[string(record.Key)])
		}
		last[string(record.Key)] = n
	}
	if len(records) != 280 {
		s.Errorf("%d records", len(records))
	}
}

// A person changes a waiting row, and forgets to commit.
func outboxLockedRow(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@-later', 'locked')")
	r := s.relay()
	s.awaitQuery("SELECT count(*) FROM @ WHERE retrying", "1")
	person := s.pg.Connect(s.T)
	s.sqlIn(person, "BEGIN; UPDATE @ SET error = NULL")
	s.fanfold("topic create @-later --partitions 1")
	s.awaitPage(r, "/readyz", "503", "@-later wait: an open transaction")
	s.awaitStatus(exitFailed, "@-later wait: an open transaction")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'passes'), ('@-later', 'passes')")
	s.awaitQuery("SELECT value FROM @", "locked")
	s.sqlIn(person, "ROLLBACK")
	s.awaitEmpty()
	s.awaitPage(r, "/readyz", "200 active")
	if n := len(s.records("@-later")); n != 2 {
		s.Errorf("%d records", n)
	}
}

// The relay cannot write its error into a locked row, but still retries the row.
func outboxLockedRetry(s *outboxStage) {
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'locked')")
	person := s.pg.Connect(s.T)
	s.sqlIn(person, "BEGIN; SELECT FROM @ FOR UPDATE")
	r := s.relay()
	s.awaitPage(r, "/readyz", "503", "there is no topic")
	s.fanfold("topic create @ --partitions 1")
	await(s.T, "the row is published", func() bool { return len(s.records("@")) == 1 })
	s.sqlIn(person, "ROLLBACK")
	s.awaitEmpty()
	s.wantValues("@", "locked")
}

// The other rows of a locked row's batch are deleted, so the next relay does not publish them again.
func outboxLockedBatch(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'before'), ('@', 'locked'), ('@', 'after')")
	person := s.pg.Connect(s.T)
	s.sqlIn(person, "BEGIN; SELECT FROM @ WHERE value = 'locked' FOR UPDATE")
	s.relay()
	s.awaitQuery("SELECT string_agg(value, ' ') FROM @", "locked")
	s.sqlIn(person, "ROLLBACK")
	s.awaitEmpty()
	s.wantValues("@", "before locked after")
}

// A trigger that raises an error for one row stops no other topic.
func outboxVetoedDelete(s *outboxStage) {
	s.fanfold("topic create @ @-other --partitions 1")
	s.sql(`CREATE FUNCTION @() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'audited'; END $$;
		CREATE TRIGGER veto BEFORE DELETE ON @ FOR EACH ROW WHEN (OLD.topic = '@') EXECUTE FUNCTION @();
		INSERT INTO @ (topic, value) VALUES ('@', 'vetoed')`)
	s.relay()
	s.awaitStatus(exitFailed, "the rows of @ wait", "audited")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@-other', 'passes')")
	s.awaitQuery("SELECT string_agg(value, ' ') FROM @", "vetoed")
}

// A trigger cancels the relay's DELETE without an error. Each row is still published once.
func outboxKeptRows(s *outboxStage) {
	s.fanfold("topic create @ @-other --partitions 1")
	s.sql(`CREATE FUNCTION @() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		CREATE TRIGGER keep BEFORE DELETE ON @ FOR EACH ROW WHEN (OLD.topic = '@') EXECUTE FUNCTION @()`)
	r := s.relay()
	for n := 1; n <= 5; n++ {
		s.sql("UPDATE @ SET xid = DEFAULT WHERE topic = '@'") // so that the relay reads the kept rows again
		s.sql("INSERT INTO @ (topic, value) VALUES ('@', " + strconv.Itoa(n) + "), ('@-other', 'passes')")
		await(s.T, "the row is published", func() bool { return len(s.records("@")) >= n })
	}
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', '6'), ('@-other', 'passes')")
	s.awaitPage(r, "/readyz", "503", "DELETE leaves them")
	s.awaitStatus(exitFailed, "DELETE leaves them")
	s.awaitQuery("SELECT DISTINCT topic FROM @", s.name)
	s.wantValues("@", "1 2 3 4 5") // the relay remembers no more, so the topic waits
	s.sql("DROP TRIGGER keep ON @")
	s.awaitEmpty()
	s.awaitStatus(exitOK)
	if n := len(s.records("@")); n != 6 {
		s.Errorf("%d records", n)
	}
}

// While other transactions keep ending, an idle relay reads the table five times a second. A slow machine only lowers that.
func outboxIdlePolls(s *outboxStage) {
	s = newOutboxStage(s.T, s.brokers, pgtest.Start(s.T), s.name) // other tests' long transactions would add scans
	s.url += "&application_name=idle"
	began := time.Now()
	r := s.relay()
	s.awaitPage(r, "/readyz", "200 active")
	s.keepBusy(2 * time.Second)
	s.must(r.Terminate())
	s.awaitQuery("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'idle'", "0")
	s.awaitQuery("SELECT idx_scan > 0 FROM pg_stat_user_indexes WHERE indexrelname = '@_xid'", "true")
	scans, err := strconv.Atoi(s.query("SELECT idx_scan FROM pg_stat_user_indexes WHERE indexrelname = '@_xid'"))
	if took := time.Since(began); err != nil || float64(scans) > 6*took.Seconds()+5 {
		s.Errorf("%d scans in %v: %v", scans, took, err)
	}
}

// keepBusy commits a transaction that does not concern the outbox every few milliseconds.
func (s *outboxStage) keepBusy(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); pause(s.Context(), 2*time.Millisecond) {
		s.sql("SELECT pg_current_xact_id()")
	}
}

// To a snapshot from before a migration, the rewritten table looks empty.
func outboxRewrittenTable(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	s.sql("INSERT INTO @ (topic, key, value, error) VALUES ('@', 'a', 'a1', 'too large'), ('@', 'a', 'a2', NULL), ('@', 'b', 'b1', NULL)")
	s.url += "&application_name=rewrite"
	s.relay()
	s.awaitQuery("SELECT value FROM @ ORDER BY seq", "a1 a2")
	migration := s.pg.Connect(s.T)
	s.sqlIn(migration, "BEGIN; ALTER TABLE @ ADD COLUMN t uuid DEFAULT gen_random_uuid()")
	s.awaitQuery("SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name = 'rewrite' AND wait_event_type = 'Lock' AND query LIKE '%REPEATABLE READ%'", "true")
	s.sqlIn(migration, "COMMIT")
	s.sql("INSERT INTO @ (topic, key, value) VALUES ('@', 'a', 'a3'), ('@', 'b', 'b2')")
	s.awaitQuery("SELECT count(*) FROM @ WHERE key = 'b'", "0")
	s.outbox(exitOK, "retry")
	s.awaitEmpty()
	s.wantValues("@", "b1 b2 a1 a2 a3")
}

// A relay that cannot see the rows, or that is at a primary which was switched over from, does not say that all is well.
func outboxHiddenRows(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	s.useLeastGrants()
	r := s.relay()
	s.awaitPage(r, "/readyz", "200 active")
	s.sql("ALTER TABLE @ ENABLE ROW LEVEL SECURITY; INSERT INTO @ (topic, value) VALUES ('@', 'hidden')")
	s.awaitPage(r, "/readyz", "503", "BYPASSRLS")
	want(s.T, s.outbox(exitFailed, "status"), "BYPASSRLS")
	s.sql("ALTER TABLE @ DISABLE ROW LEVEL SECURITY")
	s.awaitEmpty()
	s.wantValues("@", "hidden")
}

// outboxReplacedRows gives a row's seq and an earlier time to another row, as a failover to a standby with a slow clock does.
func outboxReplacedRows(s *outboxStage) {
	s.fanfold("topic create @ --partitions 1")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'old')")
	person := s.pg.Connect(s.T)
	s.sqlIn(person, "BEGIN; SELECT FROM @ FOR UPDATE") // so that the row is published, and not deleted
	r := s.relay()
	s.awaitPage(r, "/readyz", "503", "an open transaction")
	s.must(syscall.Kill(r.PID(), syscall.SIGSTOP))
	s.sqlIn(person, strings.Join([]string{
		"TRUNCATE @ RESTART IDENTITY", "INSERT INTO @ (topic, value, created_at) VALUES ('@', 'new', now() - interval '2 minutes')", "COMMIT",
	}, ";"))
	s.must(syscall.Kill(r.PID(), syscall.SIGCONT))
	s.awaitEmpty()
	s.wantValues("@", "old new")
}

// A deploy has given one relay the wrong user.
func TestOutboxRelayWithoutRightsHandsOver(t *testing.T) {
	t.Parallel()
	pg := pgtest.Start(t)
	broker := newSecure(t, "--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "--set", "super.users=User:ANONYMOUS")
	s := newOutboxStage(t, broker.access, pg, "rights")
	s.fanfold("topic create @ --partitions 1")
	secret := strings.TrimSpace(succeed(t, "", "user", "create", "other", "--generate", "--brokers", broker.address))
	s.brokers.addresses = []string{broker.login}
	login := []string{"--tls-ca", broker.ca.File, "--user", "other", "--password-file", password(t, secret)}
	want(t, s.rebind(login...), "bound the outbox") // it needs no permission at the brokers
	wrong := s.relay(login...)
	s.awaitPage(wrong, "/readyz", "200 active")
	s.brokers.addresses = broker.addresses
	s.awaitPage(s.relay(), "/readyz", "200 standby")
	s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'one')")
	s.awaitEmpty()
	want(t, wrong.Stderr(), "needs permission to write")
	s.wantValues("@", "one")
}
