//go:build processes && unix

package main

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// TestStoredDataOpens opens data directories that older versions wrote, and holds all that is
// in them to the lists that were made then. testdata/stored/README.md says what they are.
func TestStoredDataOpens(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join("testdata", "stored", "*.tar.gz"))
	if err != nil || len(archives) == 0 {
		t.Fatalf("%d archives, %v", len(archives), err)
	}
	for _, archive := range archives {
		name := strings.TrimSuffix(filepath.Base(archive), ".tar.gz")
		t.Run(name, func(t *testing.T) {
			switch {
			case strings.Contains(name, "release-"):
				for _, from := range []string{"directory", "backup"} {
					t.Run(from, func(t *testing.T) {
						t.Parallel() // each mostly waits, for elections and for a schedule's next tick
						openStoredRelease(t, archive, from == "backup")
					})
				}
			case strings.HasPrefix(name, "cluster-"):
				openStoredCluster(t, archive)
			case name == "level-9":
				t.Run("directory", func(t *testing.T) { openStoredLevel9(t, archive, false) })
				t.Run("backup", func(t *testing.T) { openStoredLevel9(t, archive, true) })
			case name == "level-10":
				t.Run("directory", func(t *testing.T) { openStoredLevel10(t, archive, false) })
				t.Run("backup", func(t *testing.T) { openStoredLevel10(t, archive, true) })
			case name == "backup-format-3":
				openStoredBackupFormat3(t, archive)
			case name == "level-11":
				openStoredLevel11(t, archive)
			case name == "level-12":
				t.Run("directory", func(t *testing.T) { openStoredLevel12(t, archive, false) })
				t.Run("backup", func(t *testing.T) { openStoredLevel12(t, archive, true) })
			case name == "level-13-mirror":
				openStoredStandby(t, archive)
			case name == "level-13":
				openStoredLevel13(t, archive)
			default:
				openStoredNode(t, archive)
			}
		})
	}
}

// storedArgs are for samples that grow older: with time, offsets and records expire, and logs are compacted.
var storedArgs = []string{
	"--set", "offsets.retention.minutes=2147483647", "--set", "log.cleaner.enable=false",
	"--set", "log.retention.check.interval.ms=2147483647",
	"--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS",
}

func openStoredNode(t *testing.T, archive string) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	if filepath.Base(archive) == "format-3.tar.gz" {
		want(t, succeed(t, "", "log", "accept-loss", s.dataDir), "continues at offset")
	}
	checkStoredNode(t, s)
}

// checkStoredNode starts a node on a sample, and leaves it running. It returns the address of the HTTP API.
func checkStoredNode(t *testing.T, s *server) (web string) {
	web = unusedAddress(t)
	s.args = append(s.args, "--http-listen", web)
	if receipt, err := os.ReadFile(filepath.Join(s.root, "receipt.txt")); err == nil {
		s.start()
		checkStoredReceipt(t, web, strings.TrimSpace(string(receipt)))
		s.stop()
	}
	if keys, err := os.ReadFile(filepath.Join(s.root, "keys.txt")); err == nil {
		checkStoredDefinitions(t, s, string(keys))
	}
	checkStored(t, s.root, s.address, s.start, func() { s.stop() }, s.dataDir)
	if complaints := s.complaints(); len(complaints) > 0 {
		t.Errorf("the broker says %q", complaints)
	}
	return web
}

// checkStoredDefinitions checks an access key, the attributes and tags of an SQS queue, and its
// subscription of an SNS topic.
func checkStoredDefinitions(t *testing.T, s *server, keys string) {
	t.Helper()
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	amqpAddress, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s.args = append(s.args, "--sqs="+address, "--amqp="+amqpAddress)
	s.start()
	defer s.stop()
	checkStoredAMQP(t, amqpAddress)
	id := regexp.MustCompile(`FFAK\w+`).FindString(keys)
	for _, c := range []struct{ query, want string }{
		{"Action=GetQueueAttributes&QueueUrl=mail&AttributeName.1=MaximumMessageSize", "<Value>4096</Value>"},
		{"Action=ListQueueTags&QueueUrl=mail", "<Value>post</Value>"},
		{"Version=2010-03-31&Action=Publish&TopicArn=arn:aws:sns:us-east-1:000000000000:events&Message=routed", "<MessageId>"},
		{"Action=ReceiveMessage&QueueUrl=mail&WaitTimeSeconds=20", "routed"},
		{"Action=ListQueues&X-Amz-Credential=" + id + "/20261226/us-east-1/sqs/aws4_request", "IncompleteSignature"}, // a known key needs one
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/?"+c.query, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil || !strings.Contains(string(body), c.want) {
			t.Errorf("%s: %v, %s; want %s", c.query, err, body, c.want)
		}
	}
}

// checkStoredAMQP checks a virtual host, a binding, the arguments of a queue, and a message.
func checkStoredAMQP(t *testing.T, address string) {
	t.Helper()
	conn, err := amqp.Dial("amqp://" + address + "/shop")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	_, err = ch.QueueDeclare("eu orders", true, false, false, false, amqp.Table{"x-max-priority": int32(5)})
	if err = errors.Join(err, ch.Publish("sales", "eu.fr", false, false, amqp.Publishing{Priority: 1, Body: []byte("new")})); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"new sales eu.fr  <nil>", "stored sales eu.de c1 42"} {
		d, _, err := ch.Get("eu orders", true)
		if got := fmt.Sprintf("%s %s %s %s %#v", d.Body, d.Exchange, d.RoutingKey, d.CorrelationId, d.Headers["amount"]); got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

// checkStoredReceipt checks that the cluster still knows a receipt as its own. The lease is older than
// its time, so it lasts only for some seconds after the start.
func checkStoredReceipt(t *testing.T, web, receipt string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+web+"/v1/queues/leased/ack", strings.NewReader(`{"receipts":["`+receipt+`"]}`))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusConflict {
		t.Errorf("the stored receipt gets %s", resp.Status)
	}
}

// openStoredCluster starts the nodes at other addresses than they had.
func openStoredCluster(t *testing.T, archive string) {
	f := newFleet(t, 3, storedArgs...)
	unpack(t, archive, f.root)
	checkStoredCluster(t, f)
}

// checkStoredCluster starts three nodes on a sample, and leaves them running.
func checkStoredCluster(t *testing.T, f *fleet) {
	stop := func() {
		for _, s := range f.nodes {
			s.stop()
		}
	}
	checkStored(t, f.root, strings.Join(f.addresses, ","), f.start, stop, f.nodes[0].dataDir, f.nodes[1].dataDir, f.nodes[2].dataDir)
}

// checkStored holds what brokers have to the lists in root, has them go on, and starts them
// once more.
func checkStored(t *testing.T, root, brokers string, start, stop func(), dataDirs ...string) {
	listed := func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	topics := storedTopics(t, listed("topics.json"))
	names := slices.Sorted(maps.Keys(topics))
	ask := func(args ...string) string { return succeed(t, "", append(args, "--brokers", brokers)...) }
	records := func() []string {
		return sortedLines(ask(append([]string{"consume", "-q", "-e", "-f", `%t %p %o %T %K %k %S %s %h\n`}, names...)...))
	}

	start()
	want := sortedLines(listed("records.txt"))
	compareLines(t, "records", records(), want)
	offsets, _ := filepath.Glob(filepath.Join(root, "offsets-*.csv"))
	if len(offsets) == 0 {
		t.Error("no committed offsets are listed")
	}
	for _, file := range offsets {
		group := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file), "offsets-"), ".csv")
		compareLines(t, "offsets of "+group, sortedLines(ask("group", "reset-offsets", group, "--all-topics", "--export")), sortedLines(listed(filepath.Base(file))))
	}
	for name, now := range storedTopics(t, ask(append([]string{"topic", "describe", "-o", "json"}, names...)...)) {
		if then := topics[name]; now.ID != then.ID || !slices.Equal(now.Partitions, then.Partitions) || !maps.Equal(now.configs(), then.configs()) {
			t.Errorf("topic %s was %+v, and is %+v", name, then, now)
		}
	}

	checkStoredSecurity(t, root, ask)
	if _, err := os.Stat(filepath.Join(root, "queues.txt")); err == nil {
		checkStoredEntries(t, listed("queues.txt"), ask)
	}
	if _, err := os.Stat(filepath.Join(root, "jobs.txt")); err == nil {
		checkBackfilled(t, brokers, "jobs", "dlq.jobs")
	}

	// Groups go on where they were, and writers too.
	ofOrders := len(slices.DeleteFunc(slices.Clone(want), func(line string) bool { return !strings.HasPrefix(line, "orders ") }))
	if rest := sortedLines(ask("consume", "orders", "--group", "billing", "-q", "-e")); len(rest) != ofOrders-30 {
		t.Errorf("a group that had read 30 of %d records reads %d more", ofOrders, len(rest))
	}
	for _, name := range names {
		succeed(t, "a:written today\n", "produce", name, "-K", ":", "--brokers", brokers)
	}
	now := records()
	if len(now) != len(want)+len(names) {
		t.Errorf("%d records, want %d and one for each of %d topics", len(now), len(want), len(names))
	}
	stop()
	for _, dir := range dataDirs {
		succeed(t, "", "log", "verify", "--records", dir)
	}
	start()
	compareLines(t, "records after a restart", records(), now)
	if _, err := os.Stat(filepath.Join(root, "jobs.txt")); err == nil {
		compareLines(t, "dead letters", sortedLines(ask("consume", "dlq.jobs", "-q", "-e")), sortedLines(listed("dead.txt")))
		checkStoredJobs(t, sortedLines(listed("jobs.txt")), ask)
	}
	if _, err := os.Stat(filepath.Join(root, "large.txt")); err == nil {
		var large struct{ Ready, Delayed int }
		err := json.Unmarshal([]byte(ask("queue", "describe", "large", "-o", "json")), &large)
		if want := strings.TrimSpace(listed("large.txt")); err != nil || strconv.Itoa(large.Ready+large.Delayed) != want {
			t.Errorf("the large queue has %+v, want %s jobs; %v", large, want, err)
		}
	}
}

// checkStoredJobs works off the jobs that were ready. One more job has the longest delay, of 365 days. Until then it
// must wait, and from then on it is delivered.
func checkStoredJobs(t *testing.T, ready []string, ask func(...string) string) {
	t.Helper()
	const late = "a late job\n"
	stamp := regexp.MustCompile(`(\d+) ` + late).FindStringSubmatch(ask("consume", "jobs", "-q", "-e", "-f", `%T %s\n`))
	if stamp == nil {
		t.Fatal("the delayed job is gone")
	}
	due := time.UnixMilli(decode[int64](t, stamp[1])).Add(queuewire.MaxDelay)

	done := sortedLines(ask("queue", "work", "jobs", "--exec", "cat; echo", "--exit"))
	waiting := 1
	if time.Now().After(due) && slices.Contains(done, late) {
		ready = slices.Sorted(slices.Values(append(ready, late)))
		waiting = 0
	}
	compareLines(t, "jobs that are left", done, ready)
	if left := decode[struct{ Ready, Delayed int }](t, ask("queue", "describe", "jobs", "-o", "json")); left.Ready+left.Delayed != waiting {
		t.Errorf("the queue has %+v, want %d jobs", left, waiting)
	}
}

// checkStoredEntries compares queues with their descriptions. It also creates two again that have tombstones: their
// old states, in which jobs are done, must be removed first.
func checkStoredEntries(t *testing.T, descriptions string, ask func(...string) string) {
	t.Helper()
	decode := func(text string) (s queueState) {
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	for line := range strings.Lines(descriptions) {
		then := decode(line)
		if now := decode(ask("queue", "describe", then.Topic, "--group", then.Group, "-o", "json")); now.Ready != then.Ready || !slices.Equal(now.Configs, then.Configs) {
			t.Errorf("a queue was %+v, and is %+v", then, now)
		}
	}
	for _, name := range []string{"deleted-early", "deleted-late"} {
		ask("queue", "create", name, "--from", "beginning", "--no-dead-letters")
		if now := decode(ask("queue", "describe", name, "-o", "json")); now.Ready != 5 {
			t.Errorf("a new queue on a topic with 5 records is %+v", now)
		}
	}
}

// checkBackfilled checks that queues have got entries. Brokers answer this call only from those.
func checkBackfilled(t *testing.T, broker string, names ...string) {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(broker))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var a *queuewire.Answer
	for deadline := time.Now().Add(time.Minute); a == nil; pause(t.Context(), 10*time.Millisecond) { // until the feature level has risen
		if a, err = (queuewire.Call{List: &queuewire.List{}}).Ask(t.Context(), c); err != nil || time.Now().After(deadline) {
			t.Fatalf("the broker lists no entries: %v", err)
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(a.Page.Queues, func(q queuewire.Described) bool { return q.Topic == name }) {
			t.Errorf("queue %s has no entry: %+v, %v", name, a.Page, a.Failure)
		}
	}
}

// checkStoredSecurity holds users, ACLs and quotas to the lists of those samples that have any.
func checkStoredSecurity(t *testing.T, root string, ask func(...string) string) {
	t.Helper()
	for _, verb := range []string{"user", "acl", "quota"} {
		then, err := os.ReadFile(filepath.Join(root, verb+".txt"))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if now := ask(verb, "list"); err != nil || now != string(then) {
			t.Errorf("%s list was %q, %v, and is %q", verb, then, err, now)
		}
	}
}

// storedTopic is what `fanfold topic describe -o json` says of a topic, as far as it is stored.
type storedTopic struct {
	Name, ID   string
	Partitions []struct {
		Partition   int
		StartOffset int64 `json:"start_offset"`
		EndOffset   int64 `json:"end_offset"`
	}
	Configs []struct{ Name, Value, Source string }
}

func (s storedTopic) configs() map[string]string {
	all := map[string]string{}
	for _, c := range s.Configs {
		if c.Source == "topic" {
			all[c.Name] = c.Value
		}
	}
	return all
}

func storedTopics(t *testing.T, text string) map[string]storedTopic {
	t.Helper()
	var list []storedTopic
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		t.Fatal(err)
	}
	all := map[string]storedTopic{}
	for _, topic := range list {
		all[topic.Name] = topic
	}
	return all
}

func sortedLines(text string) []string { return slices.Sorted(strings.Lines(text)) }

// compareLines names the first difference alone: lines may be long.
func compareLines(t *testing.T, what string, got, want []string) {
	t.Helper()
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			t.Errorf("%s: %d lines, want %d; line %d is %.100q, want %.100q", what, len(got), len(want), i+1, slices.Concat(got[min(i, len(got)):], []string{""})[0], slices.Concat(want[min(i, len(want)):], []string{""})[0])
			return
		}
	}
}

// unpack writes the files of an archive below dir.
func unpack(t *testing.T, archive, dir string) {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	packed, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for files := tar.NewReader(packed); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			if err := os.MkdirAll(path, 0o750); err != nil {
				t.Fatal(err)
			}
			continue
		}
		content, err := io.ReadAll(files)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, content, 0o640); err != nil {
			t.Fatal(err)
		}
	}
}
