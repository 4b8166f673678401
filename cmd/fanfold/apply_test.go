//go:build processes

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

var declaringArgs = []string{
	"--set", "push.allowed.hosts=127.0.0.1", "--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS",
	"--set", "offsets.topic.num.partitions=1", "--set", "share.coordinator.state.topic.num.partitions=1",
}

func saveText(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func loadText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// fileOfAllKinds returns the path of a file that has its secrets beside it.
func fileOfAllKinds(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	saveText(t, filepath.Join(dir, "shop"), "first-password\n")
	saveText(t, filepath.Join(dir, "push"), "whsec_"+strings.Repeat("A", 32))
	return saveText(t, filepath.Join(dir, "all.yaml"), loadText(t, "../../internal/files/declared/testdata/all.yaml"))
}

// startDeclaring starts a node with all protocols, to which the test's commands go. It returns its audit log too.
func startDeclaring(t *testing.T, args ...string) (_ *server, audit string) {
	t.Helper()
	audit = filepath.Join(t.TempDir(), "audit.log")
	s := newServer(t, append(append(args, declaringArgs...), "--set", "audit.log.file="+audit)...)
	s.openGateways()
	s.start()
	useBrokers(t, s.address)
	return s, audit
}

// emptyExport is that of a new node with declaringArgs.
const emptyExport = "# push.allowed.hosts=127.0.0.1 is left out, because nodes were started with it; start those of a new cluster with it too\n{}\n"

func wantExport(t *testing.T, text string) {
	t.Helper()
	if got := succeed(t, "", "export"); got != text {
		t.Errorf("the export is\n%s\ninstead of\n%s", got, text)
	}
}

func TestApplyOfAnExportGivesTheSameExport(t *testing.T) {
	t.Parallel()
	file := fileOfAllKinds(t)
	_, audit := startDeclaring(t)
	want(t, succeed(t, "", "apply", "-f", file, "--dry-run"), "+ queue emails", "to create: 16,")
	if r := fanfold(t, "", "apply", "-f", file, "--check"); r.status != exitFailed {
		t.Errorf("--check of a difference: %+v", r)
	}
	wantExport(t, emptyExport)
	succeed(t, "", "apply", "-f", file)
	before := loadText(t, audit)
	if again := decode[appliedFile](t, succeed(t, "", "apply", "-f", file, "-o", "json")); again.Differences != 0 || len(again.Entries) != 17 {
		t.Errorf("the second run: %+v", again)
	}
	if after := loadText(t, audit); after != before {
		t.Errorf("the second run has written: %s", after[len(before):])
	}
	succeed(t, "queues: [{name: uploads, rate: 5/s}]", "apply", "-f", "-")
	exported := succeed(t, "", "export")
	want(t, exported, "max_deliveries: 7", "x-max-priority: 5", "team: media", "FilterPolicy", "Europe/Berlin", "topic: orders*", "produce: 10MiB", "rate: 5/s")
	if strings.Contains(exported, "first-password") || strings.Contains(exported, "whsec_") {
		t.Errorf("a secret is in:\n%s", exported)
	}
	succeed(t, succeed(t, "", "export", "-o", "json"), "apply", "-f", "-", "--check")

	startDeclaring(t)
	succeed(t, exported, "apply", "-f", "-")
	const password = "  # user shop has a password that is left out; add password_file\n"
	want(t, exported, password+"  - name: shop")
	wantExport(t, strings.Replace(exported, password, "", 1))
}

func TestApplyTakesDefinitionsOfRabbitMQ(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	want(t, succeed(t, "", "apply", "-f", exportedDefinitions), "created: 24,", "no shovels")
	succeed(t, "", "apply", "-f", exportedDefinitions, "--check")
	exported := succeed(t, "", "export")
	startDeclaring(t)
	succeed(t, exported, "apply", "-f", "-")
	wantExport(t, exported)
}

func TestApplyChangesNothingIfTheLastLineIsWrong(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const right = "{topics: [{name: log}], queues: [{name: emails}], exchanges: [{name: events}], sns_topics: [{name: news}]}\n---\n"
	for wrong, text := range map[string]string{
		"topics:\n- name: a\n  configs: {retention.mss: 1}":              "line 5: topic a: ",
		"queues:\n- name: a\n  overflow: spill":                          "line 5: queue a: ",
		"queues: [{name: a, dead_letter_queue: email}]":                  "did you mean emails?",
		"queues: [{name: a, configs: {retention.ms: 1d}}]":               "is a config of the topic",
		"sqs_queues:\n- name: a\n  attributes: {VisibiltyTimeout: 1}":    "line 5: sqs queue a: there is no attribute VisibiltyTimeout; did you mean VisibilityTimeout?",
		"amqp_queues: [{name: a, arguments: {x-max-length: many}}]":      "x-max-length",
		"amqp_queues: [{name: a, vhost: other}]":                         "no vhost other",
		"exchanges: [{name: a, type: topics}]":                           "topics",
		"bindings: [{source: event, queue: emails}]":                     "did you mean events?",
		"policies: [{name: a, pattern: a, definition: {max-lenxth: 1}}]": "max-lenxth",
		"sns_subscriptions: [{topic: news, queue: email}]":               "did you mean emails?",
		"schedules: [{name: a, topic: emails, cron: daily}]":             "line 3: schedule a: ",
		"schedules: [{name: a, topic: email, every: 1h}]":                "did you mean emails?",
		"quotas: [{user: a, connections: 5}]":                            "line 3: quota user a: ",
		"users:\n- name: a\n  acls:\n  - {allow: reed, topic: emails}":   "line 6: user a: ",
	} {
		fail(t, exitFailed, text, right+wrong, "apply", "-f", "-")
	}
	fail(t, exitUsage, "standard input: line 3: ", right+"user: []", "apply", "-f", "-")
	wantExport(t, emptyExport)
}

func TestApplyMakesALoopOfDeadLetters(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const loop = "queues: [{name: work, partitions: 2, max_length: 9, dead_letter_queue: wait}, {name: wait, ttl: 1m, dead_letter_queue: work}]"
	want(t, succeed(t, loop, "apply", "-f", "-", "--dry-run"), "to create: 2,")
	wantExport(t, emptyExport)
	want(t, succeed(t, loop, "apply", "-f", "-"), "created: 2,")
	succeed(t, loop, "apply", "-f", "-", "--check")

	// A change of one queue must not take the dead letters of the other away.
	want(t, succeed(t, strings.Replace(loop, "1m", "2m", 1), "apply", "-f", "-"), "changed: 1,")
	want(t, succeed(t, "", "export"), "dead_letter_queue: wait", "dead_letter_queue: work")
	if topics := succeed(t, "", "topic", "list"); strings.Contains(topics, "dlq.") {
		t.Errorf("there are topics that the file does not ask for:\n%s", topics)
	}
}

func TestApplyChangesAndDeletesEveryKind(t *testing.T) {
	t.Parallel()
	file := fileOfAllKinds(t)
	startDeclaring(t, "--apply", file)
	succeed(t, "", "queue", "pause", "emails")
	for _, c := range []struct {
		file, shown string
		risky       bool
	}{
		{"queues: [{name: emails, max_deliveries: 9, partitions: 2}]", "~ max_deliveries: 7 -> 9", false},
		{"queues: [{name: emails, max_deliveries: none}]", "9 -> -1", false},
		{"queues: [{name: emails, configs: {fanfold.retention.spare: false}}]", "true -> false", false},
		{"amqp_queues: [{name: slip, arguments: {message-ttl: 5}}]", "did you mean x-message-ttl?", false},
		{"amqp_queues: [{name: stray, arguments: {x-dead-letter-exchange: lost}}]", "the file has no exchange lost", false},
		{"queues: [{name: emails, ttl: 1h}]", "ttl", false},
		{"queues: [{name: emails, ttl: 2h}]", "ttl", false},
		{"queues: [{name: hooks, push_timeout: 1m, dead_letter_queue: failed}, {name: failed}]", "30s -> 1m", false},
		{"topics: [{name: orders, configs: {retention.ms: 1d}}]", "retention.ms", false},
		{"topics: [{name: orders, partitions: 7}]", "order by key", true},
		{"sqs_queues: [{name: uploads, attributes: {MessageRetentionPeriod: 600}, tags: {team: web}}]", "media -> web", false},
		{"sns_topics: [{name: news, attributes: {DisplayName: News}, tags: {a: b}}]", "+ DisplayName: News", false},
		{"sns_subscriptions: [{topic: news, queue: uploads, attributes: {RawMessageDelivery: false}}]", "true -> false", false},
		{"policies: [{name: short, pattern: ^tasks, apply_to: queues, definition: {max-length: 5}}]", "10000 -> 5", false},
		{"vhosts: [{name: staging, default_queue_type: quorum}]", "classic -> quorum", false},
		{"vhosts: [{name: staging, description: for trials, tags: [eu, 2]}]", "eu,2", false},
		{"schedules: [{name: digest, topic: emails, every: 60m}]", "- cron", false},
		{"quotas: [{user: shop, produce: 1MiB}]", "10MiB -> 1MiB", false},
		{"users: [{name: shop, acls: [{producer: emails}]}]", "- acl: allow read group billing", false},
		{"users: [{name: shop, password_file: push}]", "~ password", false},
	} {
		path := saveText(t, file+".next", c.file)
		args := []string{"apply", "-f", path}
		if c.risky {
			fail(t, exitFailed, "add --yes", "", args...)
			args = append(args, "--yes")
		}
		want(t, succeed(t, "", args...), c.shown)
		succeed(t, "", "apply", "-f", path, "--check")
	}
	want(t, succeed(t, "", "queue", "describe", "emails", "-o", "json"), `"paused": true`)
	exported := succeed(t, "", "export")
	want(t, exported, "visibility: 2m", "allow: write")

	gone := strings.ReplaceAll(exported, "\n  - ", "\n  - absent: true\n    ")
	want(t, succeed(t, gone, "apply", "-f", "-"), "unchanged: 0")
	succeed(t, gone, "apply", "-f", "-", "--check")
	left := decode[declared.File](t, succeed(t, "", "export", "-o", "json"))
	for _, e := range left.Entries() {
		if e.Kind != declared.KindTopic && !strings.HasPrefix(e.Name, "dlq.") {
			t.Errorf("%s is left", e.Ref)
		}
	}
}

// Each run makes one change. Then the node is killed, and the run does not learn whether it has worked.
func TestApplyIsMendedByARepeat(t *testing.T) {
	longtest.FromCI(t, "it starts a node 17 times")
	t.Parallel()
	file := fileOfAllKinds(t)
	s, _ := startDeclaring(t)
	wanted, err := declared.Read(strings.NewReader(loadText(t, file)), secretsIn(filepath.Dir(file)))
	if err != nil {
		t.Fatal(err)
	}
	errKilled := errors.New("killed")
	for left := 16; left > 0; left-- {
		c, err := admin.Connect(t.Context(), admin.Options{Brokers: []string{s.address}, Timeout: readyWithin, Version: "test"})
		if err != nil {
			t.Fatal(err)
		}
		dying := apply.To(c)
		dying.Declare = func(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
			o, _ := apply.To(c).Declare(ctx, e, m)
			s.Kill()
			return o, errKilled
		}
		plan, err := apply.To(c).Plan(t.Context(), wanted)
		if err == nil {
			_, err = dying.Apply(t.Context(), wanted, plan)
		}
		c.Close()
		if !errors.Is(err, errKilled) || plan.Differences() != left {
			t.Fatalf("with %d changes left: %v, %+v", left, err, plan)
		}
		s.start()
	}
	succeed(t, "", "apply", "-f", file, "--check")
}

func TestApplyAtAStartUndoesNothing(t *testing.T) {
	t.Parallel()
	file := fileOfAllKinds(t)
	first := loadText(t, file)
	s, _ := startDeclaring(t, "--apply", file)
	const second = "users: [{name: other, acls: [{worker: emails}]}]"
	succeed(t, second, "apply", "-f", "-")
	succeed(t, "users: [{name: shop, absent: true}, {name: other, acls: []}]", "apply", "-f", "-")
	exported := succeed(t, "", "export")
	restart := func(text string) {
		s.Kill()
		saveText(t, file, text)
		s.start()
	}
	for _, text := range []string{first, second, "", "queus: []", "topics: [{name: orders, partitions: 7}]"} {
		restart(text)
		wantExport(t, exported)
	}
	want(t, strings.Join(s.complaints(), "\n"), "did you mean queues?", "fanfold apply --yes")
	restart("queues: [{name: later}]")
	succeed(t, "", "apply", "-f", file, "--check")
}

func TestApplyOfAWrongFileStopsANewNode(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "queues.yaml")
	args := []string{"serve", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0", "--http-listen", "off", "--amqp=127.0.0.1:0", "--apply", file}
	for _, c := range [][2]string{{"queus: []", "did you mean queues?"}, {"sqs_queues: [{name: a}]", "start it with --sqs"}} {
		saveText(t, file, c[0])
		if r := runProgram(t, nil, args...); r.status == exitOK || !strings.Contains(r.stderr, c[1]) {
			t.Errorf("%s: %+v", c[0], r)
		}
	}
}
