//go:build processes

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestVerbsSayWhatWillStop(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, []string{"ops", "keeper"}, "--set", "push.allowed.hosts=127.0.0.1:1")
	s.may("admin", "acl add ops --operator jobs")
	s.may("admin", "acl add keeper alter cluster")
	file := filepath.Join(t.TempDir(), "fanfold.yaml")
	text := "queues: [{name: jobs, push: 'http://127.0.0.1:1/'}]\nschedules: [{name: daily, topic: jobs, every: 24h}]\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	apply := func(user string) string { return s.may(user, "apply -f "+file) }
	apply("ops")
	if out := apply("admin"); strings.Contains(out, "owner") {
		t.Errorf("an unchanged file changes owners: %s", out)
	}

	denial := saveText(t, filepath.Join(t.TempDir(), "deny.yaml"), "users: [{name: ops, acls: [{operator: jobs}, {deny: write, topic: jobs}]}]")
	want(t, s.may("admin", "apply --dry-run -f "+denial), "this stops schedule daily")

	said := succeedQuietly(t, s.as("admin", "acl remove ops write topic jobs")...)
	want(t, said, "this stops schedule daily, which User:ops owns", "fanfold schedule take-over daily")
	if strings.Contains(said, "push") {
		t.Errorf("a push needs no right to write: %s", said)
	}
	want(t, s.may("admin", "schedule describe daily"), "failing", "User:ops, may not write the topic")
	// This user may describe no topic.
	want(t, succeedQuietly(t, s.as("keeper", "user delete ops")...), `this stops the push of queue "jobs"`, "fanfold queue create jobs --take-over-push")
	want(t, s.may("admin", "queue describe jobs"), "User:ops, was deleted")

	if out := apply("admin"); strings.Count(out, "User:ops, was deleted") != 2 || !strings.Contains(out, "changed: 0") {
		t.Errorf("the file must leave the work stopped, and say so: %s", out)
	}
	s.may("admin", "schedule take-over daily")
	s.may("admin", "queue create jobs --take-over-push")
	if out := apply("admin"); strings.Contains(out, "owner") {
		t.Errorf("work is still reported as stopped: %s", out)
	}
	want(t, s.may("admin", "schedule describe daily"), "active", "User:admin")
}

func TestRemovingARoleKeepsTheOthers(t *testing.T) {
	t.Parallel()
	s := newServer(t, "--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS")
	s.start()
	useBrokers(t, s.address)
	run := func(command string) string { return succeed(t, "", strings.Fields(command)...) }
	run("queue create orders --group billing")
	run("queue create orders --group shipping")
	for user, c := range map[string]struct{ removed, kept, note string }{
		"a": {"--worker jobs", "--operator jobs", "role --operator jobs needs it"},
		"b": {"--producer jobs", "--operator jobs", `"allow write topic jobs" stays`},
		"c": {"--operator orders -g billing", "--operator orders -g shipping", "dlq.orders"},
		"d": {"--operator orders -g billing", "--worker orders -g shipping", "role --worker orders --group shipping needs it"},
		"e": {"--worker later -g one", "--worker later -g two", `"allow read topic later" stays`},
		"f": {"--worker x -g both", "--worker y -g both", `"allow read group both" stays`},
		"g": {"--worker jobs", "--worker other", ""},
		"h": {"--worker jobs", "read topic logs", ""},
		"i": {"--worker mail*", "--operator mail*", "role --operator mail* needs it"},
		"j": {"--worker orders -g billing", "--worker jobs", ""},
		"k": {"--consumer events -g one", "--consumer events -g two", `"allow read topic events" stays`},
	} {
		run("acl add " + user + " " + c.kept)
		before := run("acl list --user " + user)
		run("acl add " + user + " " + c.removed)
		said := succeedQuietly(t, strings.Fields("acl remove "+user+" "+c.removed)...)
		if after := run("acl list --user " + user); after != before || !strings.Contains(said, c.note) || c.note == "" && said != "" {
			t.Errorf("%+v: it said %q, and left\n%s\nwant\n%s", c, said, after, before)
		}
	}
}
