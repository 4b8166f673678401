package interop

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// wordCount is an application of Kafka Streams that counts words exactly once, with the topics
// that it reads and writes. For the first time that a word comes it writes 1, for the next time
// 2, and so on. So whatever is lost, done twice or out of order shows in its output.
type wordCount struct {
	t        *testing.T
	b        *broker.Broker
	from, to string
	id       string // of the application
	state    string // the folder of its stores
	settings []string

	random *rand.Rand
	writer *kgo.Client
	reader *kgo.Client // of committed records
	wrote  map[string]int64
	counts map[string]int64
	read   int64 // how many counts have come
	sent   int64 // how many words were written
}

const (
	wordPartitions = 3
	wordsPerLine   = 10
	knownWords     = 500
)

func newWordCount(t *testing.T, b *broker.Broker, id string, settings ...string) *wordCount {
	t.Helper()
	w := &wordCount{
		t: t, b: b, id: id, state: t.TempDir(), random: rand.New(rand.NewPCG(uint64(suite.seed), 0)),
		wrote: map[string]int64{}, counts: map[string]int64{},
		from: newTopic(t, b, id+"-lines", wordPartitions), to: newTopic(t, b, id+"-counts", wordPartitions),
	}
	for _, s := range settings {
		w.settings = append(w.settings, "--set", s)
	}
	w.writer = client(t, b)
	w.reader = client(t, b, kgo.ConsumeTopics(w.to), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	return w
}

// start starts an instance of the application. Each has a name of its own.
func (w *wordCount) start(name string, settings ...string) *process {
	w.t.Helper()
	args := append([]string{"--topic", w.from, "--to", w.to, "--id", w.id, "--state", filepath.Join(w.state, name)}, w.settings...)
	for _, s := range settings {
		args = append(args, "--set", s)
	}
	return named(w.t, "java").start(w.t, w.b, "wordcount", args...)
}

// write writes lines of random words, some of which come often.
func (w *wordCount) write(lines int) {
	w.t.Helper()
	often := rand.NewZipf(w.random, 1.1, 5, knownWords-1)
	records := make([]*kgo.Record, lines)
	for i := range records {
		words := make([]string, wordsPerLine)
		for j := range words {
			words[j] = fmt.Sprintf("word%d", often.Uint64())
			w.wrote[words[j]]++
		}
		records[i] = &kgo.Record{Topic: w.from, Value: []byte(strings.Join(words, " "))}
	}
	if err := w.writer.ProduceSync(w.t.Context(), records...).FirstErr(); err != nil {
		w.t.Fatal(err)
	}
	w.sent += int64(lines * wordsPerLine)
}

// follow reads counts until so many have come, and fails if a word is not counted one by one.
func (w *wordCount) follow(until int64, apps ...*process) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
	defer cancel()
	for w.read < until {
		poll, done := context.WithTimeout(ctx, time.Second)
		fetches := w.reader.PollFetches(poll)
		done()
		for _, app := range apps {
			if app.hasEnded() {
				w.fail(apps, "%s has ended: %d of %d words are counted", app.name, w.read, w.sent)
			}
		}
		if ctx.Err() != nil {
			w.fail(apps, "%d of %d words are counted, and no more come", w.read, w.sent)
		}
		for _, r := range fetches.Records() {
			word, n := string(r.Key), int64(binary.BigEndian.Uint64(r.Value))
			if n != w.counts[word]+1 {
				w.fail(apps, "%s: the count is %d after %d", word, n, w.counts[word])
			}
			w.counts[word] = n
			w.read++
		}
	}
}

// fail ends the test with what the instances have printed.
func (w *wordCount) fail(apps []*process, format string, args ...any) {
	w.t.Helper()
	var said strings.Builder
	for _, app := range apps {
		_ = app.cmd.Process.Signal(syscall.SIGQUIT) // it may have ended
		_ = app.cmd.Process.Kill()
		<-app.done
		fmt.Fprintf(&said, "%s:\n%s", app.name, app.out.String())
	}
	w.t.Fatalf(format+"\n%sthe broker's log ends:\n%s", append(args, said.String(), w.b.LogTail())...)
}

// finish has everything counted, ends the instances, and compares the counts, the topic from its
// beginning, and the changelog of the store.
func (w *wordCount) finish(apps ...*process) {
	w.t.Helper()
	w.follow(w.sent, apps...)
	for _, app := range apps {
		app.end(w.t, syscall.SIGTERM)
	}
	if !maps.Equal(w.counts, w.wrote) {
		w.t.Errorf("the counts are %v, but the input has %v", w.counts, w.wrote)
	}
	if again := valuesOf(w.t, w.b, w.to, kgo.ReadCommitted()); int64(len(again)) != w.sent {
		w.t.Errorf("%s has %d committed records for %d words", w.to, len(again), w.sent)
	}
	stored := lastOf(w.t, w.b, w.id+"-counts-changelog")
	if !maps.Equal(stored, w.wrote) {
		w.t.Errorf("the store's changelog has %v, but the input has %v", stored, w.wrote)
	}
}

// lastOf returns the last committed number of each key.
func lastOf(t *testing.T, b *broker.Broker, topic string) map[string]int64 {
	t.Helper()
	last := map[string]int64{}
	for _, r := range recordsOf(t, b, topic, kgo.ReadCommitted()) {
		if len(r.Value) != 8 {
			t.Fatalf("%s has %q for %s, and no number", topic, r.Value, r.Key)
		}
		last[string(r.Key)] = int64(binary.BigEndian.Uint64(r.Value))
	}
	return last
}

// TestStreams: an application of Kafka Streams is killed, its broker is killed, and the
// application is stopped in an orderly way. Each time it has work left, and goes on with it.
// Every word is counted exactly once.
func TestStreams(t *testing.T) {
	lines := 1000
	if suite.full {
		lines = 20_000
	}
	b := ownBroker(t)
	// With an id of its own, an instance that starts again takes its place in the group at once.
	w := newWordCount(t, b, "wordcount", "group.instance.id=one")
	w.write(lines)
	began := time.Now()
	app := w.start("one")
	halfWay := func() {
		t.Helper()
		w.write(lines)
		w.follow(w.sent-int64(lines*wordsPerLine/2), app)
		t.Logf("%v: %d of %d words are counted", time.Since(began).Round(time.Millisecond), w.read, w.sent)
	}
	halfWay()
	app.end(t, syscall.SIGKILL)
	app = w.start("one")
	halfWay()
	if err := b.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := b.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	halfWay()
	app.end(t, syscall.SIGTERM)
	app = w.start("one")
	w.finish(app)
}

// TestStreamsCluster: two instances on a cluster of three nodes. Nodes and instances are killed
// in turn, and the tasks move between the instances.
func TestStreamsCluster(t *testing.T) {
	if !suite.full {
		t.Skip("in long runs only (run.sh --long)")
	}
	nodes := startNodes(t, 3, nil)
	const lines = 5000
	w := newWordCount(t, nodes[0], "clustered", "session.timeout.ms=6000", "heartbeat.interval.ms=500", "num.stream.threads=2")
	apps := []*process{w.start("one"), w.start("two")}
	for round := range 2 * len(nodes) {
		w.write(lines)
		w.follow(w.sent-lines*wordsPerLine/2, apps...)
		node := nodes[round%len(nodes)]
		if err := node.Kill(); err != nil {
			t.Fatal(err)
		}
		if round%2 == 1 {
			apps[0].end(t, syscall.SIGKILL)
		}
		w.write(lines)
		w.follow(w.sent-lines*wordsPerLine/2, apps[round%2:]...)
		if err := node.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		if round%2 == 1 {
			apps[0], apps[1] = apps[1], w.start(fmt.Sprintf("round-%d", round))
		}
		t.Logf("round %d: %d of %d words are counted", round, w.read, w.sent)
	}
	w.finish(apps...)
}
