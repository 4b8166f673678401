//go:build ci || processes

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/disktest"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

func TestMain(m *testing.M) {
	if _, given := os.LookupEnv("FANFOLD_PROFILE_FILE"); !given {
		hideProfiles()
	}
	node.DiskSpace = disktest.HalfFull(node.DiskSpace)
	proctest.Main(func() {
		if len(os.Args) > 1 && programs[os.Args[1]] != nil {
			programs[os.Args[1]]()
			return
		}
		main()
	})
	hideSettings()
	longtest.SideBySide(sideBySide)
	goleak.VerifyTestMain(m)
}

// hideProfiles keeps the program from reading the profiles of whoever runs the tests.
func hideProfiles() {
	if err := os.Setenv("FANFOLD_PROFILE_FILE", os.DevNull); err != nil {
		panic(err)
	}
}

// hideSettings removes the variables with which that person uses Fanfold. With FANFOLD_BROKERS, for
// example, tests would change a real cluster. The variables that choose what the tests do stay.
func hideSettings() {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		setting, ours := strings.CutPrefix(name, "FANFOLD_")
		if !ours || setting == "TIER" || setting == "SEED" || setting == "REWRITE" {
			continue
		}
		if err := os.Unsetenv(name); err != nil {
			panic(err)
		}
	}
	hideProfiles()
}

// sideBySide is how many tests run at a time. Those of the quick tier mostly wait for a client's timeouts.
var sideBySide = 12

// programs are others that tests run as processes, by their first argument.
var programs = map[string]func(){}

// result is what a run of the program left.
type result struct {
	status         int
	stdout, stderr string
}

// newBroker starts a fake Kafka broker and makes it the default of the
// program.
func newBroker(t *testing.T, opts ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	cluster, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(1), kfake.DefaultNumPartitions(3), kfake.AllowAutoTopicCreation()}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	useBrokers(t, strings.Join(cluster.ListenAddrs(), ","))
	return cluster
}

// brokersOf holds what FANFOLD_BROKERS is for a test, by its name. The environment itself is one
// for all tests, which run side by side.
var brokersOf sync.Map

// useBrokers makes brokers the default of the program, for a test and those below it.
func useBrokers(t *testing.T, addresses string) {
	brokersOf.Store(t.Name(), addresses)
	t.Cleanup(func() { brokersOf.Delete(t.Name()) })
}

// newTestApp is the program as a test runs it.
func newTestApp(t *testing.T, stdin io.Reader, stdout, stderr io.Writer) *app {
	a := newApp(stdin, stdout, stderr)
	for name := t.Name(); name != "."; name = path.Dir(name) {
		if addresses, ok := brokersOf.Load(name); ok {
			a.brokersSet = addresses.(string)
			break
		}
	}
	return a
}

// runFor runs the program inside of a test.
func runFor(t *testing.T, ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return newTestApp(t, stdin, stdout, stderr).run(ctx, args)
}

// fanfold runs the program with an input.
func fanfold(t *testing.T, stdin string, args ...string) result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	status := runFor(t, t.Context(), args, strings.NewReader(stdin), &stdout, &stderr)
	return result{status, stdout.String(), stderr.String()}
}

// succeed runs the program, which must exit with 0, and returns its output.
func succeed(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	r := fanfold(t, stdin, args...)
	if r.status != exitOK {
		t.Fatalf("fanfold %q: status %d, stderr %q", args, r.status, r.stderr)
	}
	return r.stdout
}

// fail runs the program, which must exit with a status and say a text in one
// line.
func fail(t *testing.T, status int, text string, stdin string, args ...string) {
	t.Helper()
	r := fanfold(t, stdin, args...)
	if r.status != status || !strings.Contains(r.stderr, text) {
		t.Errorf("fanfold %q: status %d, stderr %q; want status %d and %q", args, r.status, r.stderr, status, text)
	}
	if !strings.HasPrefix(r.stderr, "fanfold: ") || strings.Count(r.stderr, "\n") != 1 {
		t.Errorf("fanfold %q: stderr %q is not one line of the program", args, r.stderr)
	}
}

func decode[T any](t *testing.T, text string) T {
	t.Helper()
	var v T
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in %q", err, text)
	}
	return v
}

func want(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("no %q in:\n%s", text, got)
		}
	}
}

func TestWrongUsageExitsWith2AndNamesTheFix(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args string
		text string
	}{
		{"bogus", `unknown command "bogus" in fanfold; see: fanfold --help`},
		{"ledger create x --visibility 2s", `unknown command "ledger" in fanfold; see: fanfold --help`},
		{"--timeout 5s ledger -x", `unknown command "ledger" in fanfold`},
		{"ledger --help", `unknown command "ledger" in fanfold`},
		{"help ledger", `unknown command "ledger" in fanfold`},
		{"topic craete t --partitions 3", "did you mean: fanfold topic create"},
		{"topic craete t -h", "did you mean: fanfold topic create"},
		{"help topic craete", "did you mean: fanfold topic create"},
		{"topik list", "did you mean: fanfold topic"},
		{"topic lst", "did you mean: fanfold topic list"},
		{"topic bogus", "see: fanfold topic --help"},
		{"topic create", "an argument is missing; usage: fanfold topic create NAME..."},
		{"topic create t --partition 3", "did you mean: --partitions"},
		{"topic create t --zzzzzz", "unknown flag: --zzzzzz; see: fanfold topic create --help"},
		{"topic create t -X", "unknown shorthand flag: 'X'"},
		{"topic create t -p many", "invalid argument"},
		{"topic create t -p 0", "--partitions must be at least 1"},
		{"topic create t -r -2", "--replicas must be at least 1"},
		{"topic create t -c retention.ms", "not of the form name=value"},
		{"topic create t -c retention.ms=soon", `"soon" is not a duration`},
		{"topic create t -c segment.bytes=big", `"big" is not a size`},
		{"topic create t -c a=1 -c a=2", "given twice"},
		{"topic list -o xml", "it must be one of table, json"},
		{"topic list a b", "usage: fanfold topic list [PATTERN]"},
		{"topic list [a", "a [ is not closed"},
		{"topic alter t", "nothing to change"},
		{"topic alter t -c a=1 --delete-config a", "both set and deleted"},
		{"topic alter t -p -3", "must be at least 1"},
		{"topic delete", "an argument is missing"},
		{"topic list --timeout 0s", "--timeout must be above 0"},
		{"topic list --timeout 5x", "is not a duration"},
		{"topic list --brokers ,", "empty address"},
		{"profile create x", "add for example: --brokers"},
		{"profile create none --brokers a:1", `a profile cannot be called "none"`},
		{"profile list --brokers a:1", "does not take --brokers"},
		{"topic list --profile x --client-config y", "leave one out"},
		{"acl add bob --worker a --worker b", "it is given twice"},
		{"version extra", "fanfold version"},
		{"version --brokers x:1", "does not take --brokers"},
		{"completion", "an argument is missing"},
		{"completion tcsh", "completion bash|zsh|fish|powershell"},
		{"produce", "an argument is missing"},
		{"produce t u", "takes one TOPIC"},
		{"produce t -k a -K :", "--key and --key-delimiter cannot be used together"},
		{"produce t --acks 2", "it must be one of all, 1, 0, -1"},
		{"produce t --acks 1 --idempotent", "--idempotent needs --acks all"},
		{"produce t --max-inflight 2", "--max-inflight is for --idempotent=false"},
		{"produce t --max-inflight 0 --idempotent=false", "at least 1"},
		{"produce t -z brotli", "it must be one of none, gzip"},
		{"produce t -p -1", "--partition must be 0 or more"},
		{"produce t -H novalue", "not of the form name=value"},
		{"produce t --timestamp yesterday", "not a point in time"},
		{`produce t -D \q`, "--delimiter:"},
		{"produce t -D ", "--delimiter must not be empty"},
		{"produce t -f %o", "broker chooses offsets"},
		{"produce t -f %t:%s", "the topic is an argument"},
		{"produce t -f %k%s", "need text between them"},
		{"produce t --tree . --files x", "cannot be used together"},
		{"produce t --batch-bytes 0", "is not between 1 byte and 2 GiB"},
		{"consume", "an argument is missing"},
		{"consume t --from nowhere", `"nowhere" is not a position`},
		{"consume t --to 2026-13-01", "is not a position"},
		{"consume t -n 0", "--count must be at least 1"},
		{"consume t -p -4", "--partition must be 0 or more"},
		{"consume t -f %q", "unknown token"},
		{`consume t -D \q`, "--delimiter:"},
		{"consume t -e --to 5", "cannot be used together"},
		{"consume t -o json -f %s", "cannot be used together"},
		{"consume t u --rebuild x", "--rebuild takes one topic"},
		{"consume t --isolation dirty", "it must be one of read_committed, read_uncommitted"},
		{"cluster stat", "did you mean: fanfold cluster status"},
		{"cluster status now", "usage: fanfold cluster status"},
		{"cluster reassign --to 1,2", "specify the partitions as TOPIC or TOPIC:PARTITIONS"},
		{"cluster reassign t", "specify the target nodes"},
		{"cluster reassign t --to 1,two", `"two" is not the id of a node`},
		{"cluster reassign t --to 1,1", "node 1 is named twice"},
		{"cluster reassign t:x --to 1", "is not a list of partitions"},
		{"cluster reassign t --watch", "--watch cannot be used with anything else"},
		{"cluster reassign --cancel --to 1", "--cancel cannot be used with"},
		{"cluster reassign --cancel --execute --wait", "--cancel cannot be used with"},
		{"cluster reassign t --replicas 3 --to 1", "--to and --replicas cannot be used together"},
		{"cluster reassign t:1 --replicas 3", "--replicas is for whole topics"},
		{"cluster reassign t --replicas -1", "--replicas must be at least 1"},
		{"cluster reassign t --to 1 --wait", "--wait needs --execute"},
		{"cluster add", "an argument is missing; usage: fanfold cluster add NODE..."},
		{"cluster add four", `"four" is not the id of a node`},
		{"cluster decommission 1 2", "usage: fanfold cluster decommission NODE"},
		{"cluster decommission 1 --wait", "--wait needs --execute"},
		{"cluster rebalance --wait", "--wait needs --execute"},
	} {
		fail(t, exitUsage, c.text, "", strings.Split(c.args, " ")...)
	}
}

func TestBrokerThatIsNotThere(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := listener.Addr().String()
	listener.Close()
	dir := t.TempDir()
	for _, args := range [][]string{
		{"topic", "list"}, {"topic", "create", "t"}, {"topic", "describe", "t"}, {"topic", "alter", "t", "-p", "2"}, {"topic", "delete", "t"},
		{"produce", "t"}, {"consume", "t"}, {"consume", "t", "--rebuild", dir},
	} {
		fail(t, exitFailed, "no broker at "+address+": connection refused; is a broker running there? start one with: fanfold serve", "x\n", append(args, "--brokers", address)...)
	}
	fail(t, exitFailed, "cannot resolve the host name no-such-host.invalid", "", "topic", "list", "-b", "no-such-host.invalid:9092")
}

func TestBrokerThatGivesNoAnswer(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	fail(t, exitFailed, "did not respond within 2s", "", "topic", "list", "-b", listener.Addr().String(), "--timeout", "2s")
}

func TestHelpTeaches(t *testing.T) {
	t.Parallel()
	for _, args := range []string{
		"", "topic", "topic create", "topic list", "topic describe", "topic alter", "topic delete", "produce", "consume",
		"group", "group list", "group describe", "group delete", "group reset-offsets", "group delete-offsets", "version", "completion",
		"profile", "profile create",
		"health", "cluster", "cluster status", "cluster nodes", "cluster add", "cluster decommission", "cluster rebalance", "cluster reassign",
	} {
		out := succeed(t, "", append(strings.Fields(args), "--help")...)
		want(t, out, "Usage:\n  fanfold", "Examples:\n  ")
		examples, _, _ := strings.Cut(out[strings.Index(out, "Examples:\n"):], "\n\n")
		if n := strings.Count(examples, "\n"); n < 3 {
			t.Errorf("fanfold %s: %d examples", args, n)
		}
		for line := range strings.Lines(out) {
			if strings.Contains(line, "\x1b") {
				t.Errorf("fanfold %s: colour where there is no terminal: %q", args, line)
			}
		}
	}
	want(t, succeed(t, ""), "Client commands", "produce", "fanfold COMMAND --help")
	want(t, succeed(t, "", "help", "topic", "create"), "fanfold topic create NAME...")
	if strings.Contains(succeed(t, "", "version", "--help"), "--brokers") {
		t.Error("version shows the client flags")
	}
}

func TestVersion(t *testing.T) {
	t.Parallel()
	v := decode[versionInfo](t, succeed(t, "", "version", "-o", "json"))
	if v.Version == "" || !strings.HasPrefix(v.Go, "go1.") || !strings.Contains(v.Platform, "/") {
		t.Errorf("%+v", v)
	}
	want(t, succeed(t, "", "version"), "fanfold   ", "platform  ")
	want(t, succeed(t, "", "--version"), "fanfold "+v.Version)
}

// unheard runs the program with a standard output whose reader has gone.
func unheard(t *testing.T, args ...string) (status int, stderr string) {
	t.Helper()
	reader, writer := io.Pipe()
	reader.Close()
	var out bytes.Buffer
	status = runFor(t, t.Context(), args, strings.NewReader("x\n"), writer, &out)
	return status, out.String()
}

func TestOutputThatIsClosedEndsQuietly(t *testing.T) {
	t.Parallel()
	newBroker(t)
	succeed(t, strings.Repeat("line\n", 5000), "produce", "t")
	for _, args := range [][]string{{"consume", "t", "-e"}, {"consume", "t", "-e", "-o", "json"}, {"consume", "t"}, {"topic", "list"}, {"version"}} {
		if status, stderr := unheard(t, args...); status != exitOK || stderr != "" {
			t.Errorf("fanfold %q: status %d, stderr %q", args, status, stderr)
		}
	}
}

func TestOutputThatIsClosedHidesNoFailure(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	failProduce(cluster, kerr.TopicAuthorizationFailed.Code)
	partition := filepath.Join(t.TempDir(), "0")
	if err := os.Mkdir(partition, 0o700); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(partition, "journal"), "no journal")
	for _, c := range []struct {
		text string
		args []string
	}{
		{"1 record not acknowledged", []string{"produce", "t", "-o", "json"}},
		{"nosuch", []string{"group", "delete", "nosuch", "-o", "json"}},
		{"exists already", []string{"topic", "create", "new", "t"}},
		{"does not exist", []string{"topic", "delete", "new", "nosuch"}},
		{"damaged", []string{"log", "verify", partition}},
	} {
		if status, stderr := unheard(t, c.args...); status != exitFailed || !strings.Contains(stderr, c.text) {
			t.Errorf("fanfold %q: status %d, stderr %q; want status %d and %q", c.args, status, stderr, exitFailed, c.text)
		}
	}
}

func TestInterruptBeforeTheFirstAnswer(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		if conn, err := listener.Accept(); err == nil {
			cancel()
			conn.Close()
		}
	}()
	var stderr bytes.Buffer
	if status := runFor(t, ctx, []string{"topic", "list", "-b", listener.Addr().String()}, strings.NewReader(""), io.Discard, &stderr); status != exitFailed || stderr.String() != "fanfold: interrupted\n" {
		t.Errorf("status %d, stderr %q", status, stderr.String())
	}
}

// TestBrokersThatAreDown: one of those that --brokers names is enough, also for a group's
// coordinator, which is asked for at random.
func TestBrokersThatAreDown(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	brokers := "127.0.0.1:1," + cluster.ListenAddrs()[0] + ",127.0.0.1:2"
	succeed(t, "x\n", "produce", "t", "--brokers", brokers)
	for range 8 {
		succeed(t, "", "consume", "t", "--group", "g", "-e", "--brokers", brokers)
	}
}

// readyWithin is how long a test waits for a broker process to serve, to end, or to do what it was
// asked for. It is far more than that takes, since others may use the machine.
const readyWithin = 2 * time.Minute
