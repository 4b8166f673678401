//go:build processes && unix

package main

import (
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/node"
)

// checkResults reads the result that the release has stored, and then stores another one in the same partition.
func (r *storedRelease) checkResults() {
	keptUntil, err := time.Parse(time.RFC3339, strings.TrimSpace(r.listed("result-kept-until.txt")))
	if err != nil {
		r.t.Fatal(err)
	}
	want(r.t, r.ask("consume", "results.reports", "-q", "-e", "-f", `%k %s\n`), "reports:0:0", `"rows"`, "42")

	done := r.ask("queue", "work", "reports", "--exec", `cat; echo; printf today >"$JOB_RESULT_FILE"`, "--exit")
	compareLines(r.t, "jobs without a result", sortedLines(done), []string{"waiting\n"})
	want(r.t, r.ask("job", "wait", "reports:0:1", "--for", "1m"), "today")

	type shownJob struct{ Result map[string]any }
	then := decode[shownJob](r.t, r.listed("result.txt"))
	now := decode[shownJob](r.t, r.ask("job", "show", "reports:0:0", "-o", "json"))
	if now.Result == nil && time.Now().After(keptUntil) {
		return
	}
	if then.Result["worker"] != "mailer on web-1" || !reflect.DeepEqual(now, then) {
		r.t.Errorf("the job's result was %+v, and is %+v", then, now)
	}
	if value := decode[struct{ Rows int }](r.t, r.ask("job", "wait", "reports:0:0", "--for", "1m")); value.Rows != 42 {
		r.t.Errorf("the job has returned %+v, want 42 rows", value)
	}
}

// checkReplacement checks that the replaced job stays finished, and that a new job replaces the stored waiting job.
func (r *storedRelease) checkReplacement() {
	type job struct{ Value string }
	waiting := func() []job { return decode[[]job](r.t, r.ask("queue", "peek", "reindex", "-o", "json")) }
	if jobs := waiting(); !slices.Equal(jobs, []job{{"version 2"}}) {
		r.t.Errorf("the waiting jobs are %v, want only version 2", jobs)
	}

	// The time limit of replacement is measured between timestamps, so the new job gets that of the waiting job.
	published := strings.Fields(r.ask("consume", "reindex", "-q", "-e", "-f", `%T\n`))[1]
	succeed(r.t, "version 3\n", "produce", "reindex", "--key", "product-7", "--timestamp", "@"+published, "-q", "--brokers", r.brokers)
	await(r.t, "the new job has replaced the stored one", func() bool { return slices.Equal(waiting(), []job{{"version 3"}}) })
	done := r.ask("queue", "work", "reindex", "--exec", "cat; echo", "--exit")
	compareLines(r.t, "jobs after the replacement", sortedLines(done), []string{"version 3\n"})
}

// checkSecuredBackup restores the backup whose secure field is true. Under --secure=new, the restored node must
// serve the original's admin user, and no anonymous client.
func (r *storedRelease) checkSecuredBackup() {
	s := newServer(r.t, "--secure=new")
	restored := succeed(r.t, "", "backup", "restore", filepath.Join(r.root, "secured-backups"), "--data-dir", s.dataDir)
	want(r.t, restored, securedOriginalNote) // without the field, the restore would report that it has guessed
	s.start()
	defer s.stop()

	consume := []string{"consume", "salaries", "-q", "-e", "--brokers", s.address, "--tls-ca", filepath.Join(s.dataDir, node.SecurityDir, "ca.crt")}
	login := []string{"--login", "admin", "--password-file", filepath.Join(r.root, "admin-password.txt")}
	want(r.t, succeed(r.t, "", slices.Concat(consume, login)...), "confidential\n")
	fail(r.t, exitFailed, "--login", "", consume...)
}

// checkReplacedDirectory starts the former directory of node 2 beside node 1 alone. Without a majority, node 1 has
// not applied the replacement from its metadata log, so only its cluster.json can make it refuse that directory.
func checkReplacedDirectory(f *fleet) {
	seeds := []string{"--seeds", strings.Join(f.seeds, ",")}
	first := *f.node(1)
	first.args = slices.Concat(first.args, seeds)
	first.launch()
	defer first.Kill()

	former := *f.node(2)
	former.args = slices.Concat(former.args, seeds)
	former.dataDir = filepath.Join(former.root, "replaced")
	former.launch()
	defer former.Kill()
	await(f.t, "node 1 refuses the former directory", func() bool {
		return len(former.logged("node 2 with this data directory was removed from the cluster")) > 0
	})
}
