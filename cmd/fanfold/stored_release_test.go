//go:build processes && unix

package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// A storedRelease is a sample that also has what testdata/stored/add-release.sh makes, and a backup.
type storedRelease struct {
	t       *testing.T
	root    string
	brokers string
	web     string // the address of one node's HTTP API
	hooks   *pushEndpoint
	opened  time.Time // no node was started before this time

	outboxIsBound bool // the release's relay has stored its cluster in the outbox
	hasLevel14    bool // the sample is of release 0.7 or later
	hasLevel15    bool // the sample is of release 0.8 or later
}

// openStoredRelease opens the data directories of such a sample, or restores its backup.
func openStoredRelease(t *testing.T, archive string, fromBackup bool) {
	r := &storedRelease{t: t, hooks: newPushEndpoint(t), opened: time.Now()}
	r.hasLevel14 = !slices.ContainsFunc([]string{tieringRelease, proctest.MirrorsRelease, proctest.HistoriesRelease},
		func(commit string) bool { return strings.Contains(archive, commit) })
	r.hasLevel15 = r.hasLevel14 && !strings.Contains(archive, proctest.ResultsRelease)
	if strings.HasPrefix(filepath.Base(archive), "cluster-") {
		r.openCluster(archive, fromBackup)
	} else {
		r.openNode(archive, fromBackup)
	}
	var described string
	await(t, "a leader reports the tiered storage", func() bool { // the line is missing while the leadership moves
		described = r.ask("topic", "describe", "archive")
		return strings.Contains(described, "local from offset")
	})
	want(t, described, "local from offset 3 on") // so the earlier ones have come from the store
	if fromBackup {
		r.ask("cluster", "resume")
	}
	if r.hasLevel15 {
		r.checkRetryToken()
		r.checkDeath()
		r.checkCommentKinds()
	}
	r.checkSchedule()
	r.checkPush()
	if strings.Contains(archive, tieringRelease) {
		return // the features below are newer
	}
	r.checkEncryption()
	r.checkSnoozedJob()
	r.checkMirror()
	if !strings.Contains(archive, proctest.MirrorsRelease) {
		r.outboxIsBound = true
		r.checkHistories()
		r.checkStandby()
	}
	if r.hasLevel14 {
		r.checkResults()
		r.checkReplacement()
	}
	if !fromBackup { // the outbox table is not part of a backup
		t.Run("outbox", r.checkOutbox)
	}
}

func (r *storedRelease) openNode(archive string, fromBackup bool) {
	s := newServer(r.t, append([]string{r.hooks.allowed()}, storedArgs...)...)
	r.root, r.brokers = s.root, s.address
	unpack(r.t, archive, s.root)
	s.args = append(s.args, "--set", "remote.storage.url="+storeOf(s.root))
	if fromBackup {
		restoreStored(r.t, s.root, []*server{s}, nil)
	}
	if fromBackup && r.hasLevel14 {
		// This backup has users and ACLs, but its secure field is false. If the restore had ignored the field,
		// the flag would secure the node, and the checks below could not connect.
		s.args = append(s.args, "--secure=new")
		r.checkSecuredBackup()
	}
	r.web = checkStoredNode(r.t, s)
}

func (r *storedRelease) openCluster(archive string, fromBackup bool) {
	f := newFleet(r.t, 3, append([]string{r.hooks.allowed()}, storedArgs...)...)
	r.root, r.brokers = f.root, strings.Join(f.addresses, ",")
	unpack(r.t, archive, f.root)
	for _, s := range f.nodes {
		s.args = append(s.args, "--set", "remote.storage.url="+storeOf(f.root))
	}
	if fromBackup {
		restoreStored(r.t, f.root, f.nodes, f.seeds)
	} else if r.hasLevel14 {
		checkReplacedDirectory(f)
	}
	r.web = unusedAddress(r.t)
	f.node(1).args = append(f.node(1).args, "--http-listen", r.web)
	checkStoredCluster(r.t, f)
}

// storeOf returns the address of a sample's tiered storage.
func storeOf(root string) string { return "file://" + filepath.Join(root, "store") }

// restoreStored verifies a sample's backups, and restores the newest. It removes the data directories and the
// tiered storage first, so that all must come from the backup. A single node has no seeds.
func restoreStored(t *testing.T, root string, nodes []*server, seeds []string) {
	t.Helper()
	backups := filepath.Join(root, "backups")
	var identity []string
	if exists(root, "sample.key") {
		identity = []string{"--identity", filepath.Join(root, "sample.key")}
	}
	succeed(t, "", append([]string{"backup", "verify", backups}, identity...)...)
	if err := os.RemoveAll(filepath.Join(root, "store")); err != nil {
		t.Fatal(err)
	}
	for i, s := range nodes {
		if err := os.RemoveAll(s.dataDir); err != nil {
			t.Fatal(err)
		}
		args := []string{"backup", "restore", backups, "--data-dir", s.dataDir, "--remote-storage-url", storeOf(root)}
		args = append(args, identity...)
		if len(seeds) > 0 {
			args = append(args, "--node-id", strconv.Itoa(i+1), "--seeds", strings.Join(seeds, ","))
		}
		succeed(t, "", args...)
	}
}

func (r *storedRelease) ask(args ...string) string {
	r.t.Helper()
	return succeed(r.t, "", append(args, "--brokers", r.brokers)...)
}

func (r *storedRelease) listed(name string) string {
	r.t.Helper()
	text, err := os.ReadFile(filepath.Join(r.root, name))
	if err != nil {
		r.t.Fatal(err)
	}
	return string(text)
}

var tickHeader = regexp.MustCompile(`fanfold\.schedule\.tick=([\dT:-]+Z)`)

// checkSchedule waits for the job of a new tick. The stored jobs must still be there, and no tick may be repeated.
func (r *storedRelease) checkSchedule() {
	want(r.t, r.ask("schedule", "describe", "poll"), "ticks, partition 0", "every 1s", "go")
	began := time.Now()
	var jobs string
	var ticks []string // in UTC, so they sort as their times do
	for len(ticks) == 0 || ticks[len(ticks)-1] <= began.UTC().Format(time.RFC3339) {
		if time.Since(began) > readyWithin {
			r.t.Fatalf("the schedule does not fire:\n%s", r.ask("schedule", "describe", "poll"))
		}
		pause(r.t.Context(), 100*time.Millisecond)
		jobs = r.ask("consume", "ticks", "-q", "-e", "-f", `%h\n`)
		ticks = nil
		for _, match := range tickHeader.FindAllStringSubmatch(jobs, -1) {
			ticks = append(ticks, match[1])
		}
	}
	if then := r.listed("ticks.txt"); !strings.HasPrefix(jobs, then) {
		r.t.Errorf("the schedule's jobs were\n%sand are\n%s", then, jobs)
	}
	if !slices.Equal(ticks, slices.Compact(slices.Sorted(slices.Values(ticks)))) {
		r.t.Errorf("ticks are repeated, or out of order: %q", ticks)
	}
}

// checkPush has the queue push the job that waits, with its stored secret. The stored URL has a port that the
// test does not own, so the queue gets another URL before it is resumed.
func (r *storedRelease) checkPush() {
	want(r.t, r.ask("queue", "describe", "hooks"), "http://127.0.0.1:19594/v1/topics/pushed/messages", "paused")
	r.ask("queue", "create", "hooks", "--push", r.hooks.URL)
	r.ask("queue", "resume", "hooks")
	r.hooks.await("has waited")
	r.hooks.checkSignatures(strings.TrimSpace(r.listed("push-secret.txt")))
	for _, job := range r.hooks.jobs() {
		if job.value != "has waited" {
			r.t.Errorf("the finished job %q is pushed again", job.value)
		}
	}
}

// checkEncryption checks that the backup can be read with the sample's key, and only with it.
func (r *storedRelease) checkEncryption() {
	backups := filepath.Join(r.root, "backups")
	want(r.t, r.ask("backup", "list", backups), "encrypted")
	restore := []string{"backup", "restore", backups, "--topic", "archive", "--as", "decrypted"}
	fail(r.t, exitFailed, "--identity", "", append(restore, "--brokers", r.brokers)...)
	r.ask(append(restore, "--identity", filepath.Join(r.root, "sample.key"))...)
	want(r.t, r.ask("consume", "decrypted", "-q", "-e"), "tiered 1\ntiered 2\ntiered 3\nlocal\n")
}

// checkSnoozedJob checks that workers get the snoozed job only after its time, and the job behind it at once.
func (r *storedRelease) checkSnoozedJob() {
	until, err := time.Parse(time.RFC3339, strings.TrimSpace(r.listed("snoozed-until.txt")))
	if err != nil {
		r.t.Fatal(err)
	}
	shown := r.ask("job", "show", "exports:0:0")
	done := sortedLines(r.ask("queue", "work", "exports", "--exec", "cat; echo", "--exit"))
	if time.Now().After(until) && slices.Contains(done, "snoozed\n") {
		compareLines(r.t, "jobs after the snooze", done, []string{"snoozed\n", "waiting\n"})
		return
	}
	want(r.t, shown, "snoozed it")
	compareLines(r.t, "jobs during the snooze", done, []string{"waiting\n"})
}

// checkMirror compares the mirror with its source's records, and promotes it. The source no longer exists.
// checkStored has already compared the offsets of the mirrored group.
func (r *storedRelease) checkMirror() {
	records := r.ask("consume", "invoices", "-q", "-e", "-f", `%t %p %o %T %K %k %S %s %h\n`)
	compareLines(r.t, "mirrored records", sortedLines(records), sortedLines(r.listed("mirrored.txt")))
	produce := []string{"produce", "invoices", "-q", "--brokers", r.brokers}
	fail(r.t, exitFailed, "mirror", "before the promotion\n", produce...)
	r.ask("mirror", "promote", "invoices", "--force", "--from", unusedAddress(r.t))
	succeed(r.t, "after the promotion\n", produce...)
}

// checkHistory compares the attempts of a queue's first job with those that the release has shown.
func (r *storedRelease) checkHistory(queue string) {
	r.t.Helper()
	type shownJob struct {
		State   string
		History any
	}
	listed := r.listed("history-" + queue + ".txt")
	want(r.t, listed, `"worker": "mailer on web-1"`, `"stack": "pay.py:7"`)
	then := decode[shownJob](r.t, listed)
	now := decode[shownJob](r.t, r.ask("job", "show", queue+":0:0", "-o", "json"))
	if then.History == nil || !reflect.DeepEqual(now, then) {
		r.t.Errorf("the job of %s was %+v, and is %+v", queue, then, now)
	}
}

// checkHistories checks a dead letter and a job that has lost workers, and then runs both.
func (r *storedRelease) checkHistories() {
	r.checkHistory("declined")
	r.checkHistory("crashing")
	r.ask("job", "retry", "declined:0:0")
	for _, queue := range []string{"declined", "crashing"} {
		compareLines(r.t, "jobs of "+queue, sortedLines(r.ask("queue", "work", queue, "--exec", "cat; echo", "--exit")), []string{"job\n"})
	}
}

// checkStandby fails over to the mirror of a queue. Only the open job may run, and the source's schedule must appear.
func (r *storedRelease) checkStandby() {
	checkAncestry(r.t, r.brokers, "refunds")
	r.ask("mirror", "promote", "refunds", "--force", "--from", unusedAddress(r.t))
	r.checkHistory("refunds")
	want(r.t, r.ask("schedule", "describe", "yearly"), "refunds", "0 0 1 7 *", "paused")
	compareLines(r.t, "jobs after the failover", sortedLines(r.ask("queue", "work", "refunds", "--exec", "cat; echo", "--exit")), []string{"failed\n"})
}
