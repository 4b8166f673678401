//go:build processes && unix

package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// openStoredLevel9 opens the sample's data directory, or restores its backup.
func openStoredLevel9(t *testing.T, archive string, fromBackup bool) {
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, append([]string{"--amqp=" + address}, storedArgs...)...)
	unpack(t, archive, s.root)
	if backups := filepath.Join(s.root, "backups"); fromBackup {
		if err := os.RemoveAll(s.dataDir); err != nil {
			t.Fatal(err)
		}
		succeed(t, "", "backup", "verify", backups)
		succeed(t, "", "backup", "restore", backups, "--data-dir", s.dataDir)
	}
	checkStored(t, s.root, s.address, s.start, func() { s.stop() }, s.dataDir)

	ask := func(args ...string) string { return succeed(t, "", append(args, "--brokers", s.address)...) }
	checkStoredRoutes(t, address)
	want(t, ask("queue", "describe", "shortlist"), "fanfold.length.max.jobs") // from the policy
	want(t, ask("queue", "describe", "hooks"), "http://127.0.0.1:19599/hooks", "2000")
	ask("cluster", "resume")
	then, err := os.ReadFile(filepath.Join(s.root, "schedule.json"))
	if err != nil {
		t.Fatal(err)
	}
	want(t, ask("schedule", "describe", "poll", "-o", "json"), sortedLines(string(then))...)
}

// checkStoredRoutes waits until a delayed message has passed a consistent-hash exchange, and is in a stream. It also declares a queue.
func checkStoredRoutes(t *testing.T, address string) {
	t.Helper()
	conn, err := amqp.Dial("amqp://" + address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err == nil {
		err = ch.Qos(1, 0, false)
	}
	if err == nil {
		_, err = ch.QueueDeclare("shortlist", true, false, false, false, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	deliveries, err := ch.Consume("events", "", false, false, false, false, amqp.Table{"x-stream-offset": "first"})
	if err != nil {
		t.Fatal(err)
	}
	select {
	case d := <-deliveries:
		want(t, string(d.Body), "was delayed")
	case <-time.After(time.Minute):
		t.Error("the delayed message does not come")
	}
}
