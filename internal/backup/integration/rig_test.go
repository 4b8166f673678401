package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("the error is %v, want one with %q", err, text)
	}
}

// rig is a cluster in virtual time, with a client.
type rig struct {
	*simtest.Cluster
	t      *testing.T
	nodes  int32
	client *admin.Client
}

// start runs a cluster until the test ends. It is empty if from is nil.
func start(t *testing.T, nodes int32, from *backup.Backup) *rig {
	t.Helper()
	r := &rig{t: t, nodes: nodes, Cluster: simtest.New(simtest.Config{
		Seed: longtest.Seed(t), Nodes: int(nodes), HTTP: true, Metrics: true,
		Network: simnet.Config{MaxDelay: 2 * time.Millisecond, SlowOneIn: 10, SlowDelay: 15 * time.Millisecond},
		Static: map[string]string{
			"log.retention.check.interval.ms": "1000", "log.segment.delete.delay.ms": "0",
			"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1000",
		},
	})}
	t.Cleanup(r.stop)
	if from != nil {
		must(t, r.Restore(from))
	}
	r.heal()
	r.client = r.connect(kgo.DisableIdempotentWrite())
	return r
}

func (r *rig) stop() {
	if r.client != nil {
		r.client.Close()
	}
	must(r.t, r.Close())
}

func (r *rig) heal() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	must(r.t, errors.Join(r.Heal(), r.AwaitHealthy(ctx)))
}

// dial gives up as the real dialer does. A machine without power never answers.
func (r *rig) dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return r.ClientHost(1).Dialer()(ctx, network, address)
}

func (r *rig) connect(opts ...kgo.Opt) *admin.Client {
	r.t.Helper()
	options := admin.Options{Brokers: r.Addresses(), Timeout: 30 * time.Second, Version: "test", Dial: r.dial}
	c, err := admin.Connect(r.t.Context(), options, append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	must(r.t, err)
	r.t.Cleanup(c.Close)
	return c
}

func (r *rig) createTopic(name string, partitions int32, configs ...string) {
	r.t.Helper()
	set := map[string]*string{}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		set[name] = &value
	}
	_, err := r.client.Admin.CreateTopic(r.t.Context(), partitions, -1, set, name)
	must(r.t, err)
}

// publish writes batches of three records of about 1 KiB to partition 0, over some seconds, so that segments roll.
func (r *rig) publish(topic string, batches int) {
	r.t.Helper()
	for i := range batches {
		var batch []*kgo.Record
		for key := range 3 {
			value := fmt.Appendf(nil, "%-1000d", time.Now().UnixNano())
			batch = append(batch, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%7, key), Value: value, Headers: []kgo.RecordHeader{{Key: "null"}}})
		}
		must(r.t, r.client.ProduceSync(r.t.Context(), batch...).FirstErr())
		wait.For(r.t.Context(), 300*time.Millisecond)
	}
}

// read returns the committed records of a topic.
func (r *rig) read(topic string) (all []*kgo.Record) {
	r.t.Helper()
	c := r.connect(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	defer c.Close()
	for {
		ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Second) // virtual time passes only if nothing else can go on
		fetched := c.PollFetches(ctx)
		cancel()
		if errors.Is(fetched.Err0(), context.DeadlineExceeded) {
			return all
		}
		must(r.t, fetched.Err())
		all = append(all, fetched.Records()...)
	}
}

// dump returns all that a consumer sees of a topic with one partition.
func (r *rig) dump(topic string) string {
	var out strings.Builder
	for _, rec := range r.read(topic) {
		fmt.Fprintf(&out, "%d %d %d %s %.20s %#v\n", rec.Offset, rec.LeaderEpoch, rec.Timestamp.UnixMilli(), rec.Key, rec.Value, rec.Headers)
	}
	return out.String()
}

func (r *rig) wantDump(topic, want string) {
	r.t.Helper()
	if got := r.dump(topic); got != want || got == "" {
		r.t.Fatalf("%s has\n%s\nwant\n%s", topic, got, want)
	}
}

func (r *rig) await(what string, done func() bool) {
	r.t.Helper()
	for end := time.Now().Add(2 * time.Minute); !done(); wait.For(r.t.Context(), 500*time.Millisecond) {
		if time.Now().After(end) {
			r.t.Fatalf("waited in vain until %s", what)
		}
	}
}

// gauge returns the sum of a metric over all nodes.
func (r *rig) gauge(name string) (sum float64) {
	for id := range r.nodes {
		families, err := r.Node(id + 1).Metrics().Gather()
		must(r.t, err)
		for _, f := range families {
			if f.GetName() == name {
				sum += f.GetMetric()[0].GetGauge().GetValue()
			}
		}
	}
	return sum
}

func (r *rig) leaderOf(topic string) *simtest.Node {
	local := r.Node(1).Local()
	return r.Node(local.Leader(local.Image().Topic(topic).ID, 0).Node)
}

func (r *rig) create(store objectstore.Store, opts backup.CreateOptions) (*backup.Created, error) {
	return backup.Create(r.t.Context(), r.client, store, opts, &backup.Progress{Note: r.t.Logf})
}

func (r *rig) backUp(store objectstore.Store) *backup.Backup {
	r.t.Helper()
	made, err := r.create(store, backup.CreateOptions{})
	must(r.t, err)
	b, err := backup.Open(r.t.Context(), store, made.Summary)
	must(r.t, err)
	return b
}

func newStore() objectstore.Store {
	return objectstore.NewFolder(crashfs.NewMem(crashfs.MemOptions{}), "/backup")
}

// watchedStore calls a function before each object of records is written.
type watchedStore struct {
	objectstore.Store
	before func()
}

func (s watchedStore) Put(ctx context.Context, key string, data []byte) error {
	if strings.HasPrefix(key, "data/") {
		s.before()
	}
	return s.Store.Put(ctx, key, data)
}

// problems returns what verify says about all backups.
func problems(t *testing.T, store objectstore.Store) (err error) {
	t.Helper()
	all, err := backup.Verify(t.Context(), store, "", &backup.Progress{})
	for _, v := range all {
		for _, problem := range v.Problems {
			err = errors.Join(err, errors.New(problem))
		}
	}
	return err
}
