//go:build processes

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/pgtest"
)

// TestOutboxSpeed prints the figures of docs/reference/outbox.md. It judges no time.
func TestOutboxSpeed(t *testing.T) {
	longtest.OnlyLong(t, "it publishes millions of rows")
	pg := pgtest.Start(t, "fsync=on")
	broker := newServer(t)
	broker.start()
	t.Run("latency", func(t *testing.T) { newOutboxStage(t, broker.access, pg, "latency").measureLatency() })
	t.Run("idle", func(t *testing.T) { newOutboxStage(t, broker.access, pg, "idle").measureIdle() })
	t.Run("backlog", func(t *testing.T) { newOutboxStage(t, broker.access, pg, "backlog").measureBacklog(1_000_000, 100) })
	t.Run("large", func(t *testing.T) { newOutboxStage(t, broker.access, pg, "large").measureBacklog(500, 1_000_000) })
}

// used returns a process's CPU time and the peak of its memory.
func (s *outboxStage) used(pid int) (cpu time.Duration, peak string) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	s.must(err)
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	s.must(err)
	_, rest, _ := strings.Cut(string(stat), ") ")
	for _, field := range strings.Fields(rest)[11:13] { // utime and stime
		ticks, err := strconv.Atoi(field)
		s.must(err)
		cpu += time.Duration(ticks) * 10 * time.Millisecond
	}
	return cpu, string(regexp.MustCompile(`VmHWM:\s*(.*)`).FindSubmatch(status)[1])
}

// measureLatency takes the time from before a commit until a worker has the job.
func (s *outboxStage) measureLatency() {
	s.fanfold("queue create @")
	s.relay()
	c, err := client.New(client.Config{Brokers: s.brokers.addresses})
	s.must(err)
	defer c.Close()
	ctx, stop := context.WithCancel(s.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	arrived := make(chan time.Time, 1000)
	worker.Go(func() {
		note := func(context.Context, *client.Message) error { arrived <- time.Now(); return nil }
		if err := c.Subscribe(ctx, s.name, note, client.Options{}); err != nil {
			s.Error(err)
		}
	})
	measure := func(jobs int, gap, step time.Duration) (times []time.Duration) {
		for i := range jobs {
			pause(ctx, gap+time.Duration(i%11)*step) // not in step with the relay
			began := time.Now()
			s.sql("INSERT INTO @ (topic, value) VALUES ('@', 'job')")
			times = append(times, (<-arrived).Sub(began))
		}
		slices.Sort(times)
		return times
	}
	times := measure(200, 20*time.Millisecond, time.Millisecond)
	s.Logf("from INSERT to the handler: median %v, 95%% %v", times[100], times[190])
	times = measure(11, 2400*time.Millisecond, 19*time.Millisecond)
	s.Logf("the first job after a pause: median %v, at most %v", times[5], times[10])
}

// measureIdle takes the CPU time of a relay without rows, and of its sessions in a busy server.
func (s *outboxStage) measureIdle() {
	const period = 20 * time.Second // the relay keeps its connections for longer
	s.url += "&application_name=idle"
	r := s.relay()
	s.awaitPage(r, "/readyz", "200 active")
	s.keepBusy(3 * time.Second)
	sessions := strings.Fields(s.query("SELECT pid FROM pg_stat_activity WHERE application_name = 'idle'"))
	percent := func() (relay, database float64) {
		for _, session := range sessions {
			pid, err := strconv.Atoi(session)
			s.must(err)
			cpu, _ := s.used(pid)
			database += 100 * cpu.Seconds() / period.Seconds()
		}
		cpu, _ := s.used(r.PID())
		return 100 * cpu.Seconds() / period.Seconds(), database
	}
	relayBefore, databaseBefore := percent()
	s.keepBusy(period)
	relay, database := percent()
	s.Logf("idle, the relay uses %.1f%% of a core, and PostgreSQL %.1f%% for it", relay-relayBefore, database-databaseBefore)
}

// measureBacklog drains rows while an open transaction keeps PostgreSQL from removing the deleted ones.
func (s *outboxStage) measureBacklog(rows, size int) {
	s.fanfold("queue create @")
	s.sql(fmt.Sprintf(`CREATE TABLE @_source AS SELECT '@' topic, n::text AS key, rpad(n::text, %d, md5(n::text)) AS value FROM generate_series(1, %d) n`, size, rows))
	file, err := os.Create(s.TempDir() + "/rows")
	s.must(err)
	defer file.Close()
	_, err = s.db.PgConn().CopyTo(s.Context(), file, s.named("COPY @_source TO STDOUT"))
	s.must(err)
	_, err = file.Seek(0, io.SeekStart)
	s.must(err)
	began := time.Now()
	_, err = s.db.PgConn().CopyFrom(s.Context(), file, s.named("COPY @ (topic, key, value) FROM STDIN"))
	s.must(err)
	copyIn := time.Since(began)
	began = time.Now()
	_, err = s.db.PgConn().CopyTo(s.Context(), io.Discard, s.named("COPY @ TO STDOUT"))
	s.must(err)
	copyOut := time.Since(began)
	s.sqlIn(s.pg.Connect(s.T), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()")

	began = time.Now()
	r := s.relay()
	var rates []int
	for fifth := 1; fifth <= 5; fifth++ {
		from := time.Now()
		s.awaitQuery(fmt.Sprintf("SELECT count(*) FROM @ WHERE topic = '@' AND seq = %d", rows/5*fifth), "0")
		rates = append(rates, int(float64(rows/5)/time.Since(from).Seconds()))
	}
	took := time.Since(began)
	cpu, peak := s.used(r.PID())
	s.awaitEmpty()
	s.Logf("%d rows of %d bytes in %v: %.0f a second, by fifths %v; the relay: %v of CPU, at most %s", rows, size, took, float64(rows)/took.Seconds(), rates, cpu, peak)
	s.Logf("that is %.1f times COPY FROM (%v), and %.1f times COPY TO (%v)", took.Seconds()/copyIn.Seconds(), copyIn, took.Seconds()/copyOut.Seconds(), copyOut)
}
