package simrig

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// Rig is a cluster with a client.
type Rig struct {
	*simtest.Cluster
	T      *testing.T
	Nodes  int32
	Client *admin.Client
}

// Start runs a cluster with HTTP and metrics until the test ends. It is empty if from is nil.
func Start(t *testing.T, from *backup.Backup, cfg simtest.Config) *Rig {
	t.Helper()
	cfg.HTTP, cfg.Metrics = true, true
	cfg.Network = simnet.Config{MaxDelay: 2 * time.Millisecond, SlowOneIn: 10, SlowDelay: 15 * time.Millisecond}
	r := newRig(t, cfg)
	t.Cleanup(r.Stop)
	if from != nil {
		r.Must(r.Restore(from))
	}
	r.Mend()
	r.Client = r.Connect(kgo.DisableIdempotentWrite())
	return r
}

// Run calls test in virtual time, with a healthy cluster and without Client.
func Run(t *testing.T, cfg simtest.Config, test func(*Rig)) {
	t.Helper()
	RunFrom(t, cfg, "", test)
}

// RunFrom is Run for a cluster that starts on the disks in an archive (simtest.Cluster.LoadDisks), unless that is "".
func RunFrom(t *testing.T, cfg simtest.Config, archive string, test func(*Rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, cfg)
		defer r.Stop()
		if archive != "" {
			r.Must(r.LoadDisks(t.Context(), archive))
		}
		r.Mend()
		test(r)
	})
}

func newRig(t *testing.T, cfg simtest.Config) *Rig {
	return &Rig{T: t, Nodes: int32(cfg.Nodes), Cluster: simtest.New(cfg)}
}

// Must ends the test after an error.
func (r *Rig) Must(err error) {
	r.T.Helper()
	if err != nil {
		r.T.Fatal(err)
	}
}

// Stop closes the client and the cluster.
func (r *Rig) Stop() {
	if r.Client != nil {
		r.Client.Close()
	}
	r.Must(r.Close())
}

// Mend ends all faults, and waits until the cluster is healthy.
func (r *Rig) Mend() {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(r.T.Context(), time.Minute)
	defer cancel()
	r.Must(errors.Join(r.Heal(), r.AwaitHealthy(ctx)))
}

// Pass lets virtual time go by.
func (r *Rig) Pass(d time.Duration) { wait.For(r.T.Context(), d) }

// dial gives up as the real dialer does. A machine without power never answers.
func (r *Rig) dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return r.ClientHost(1).Dialer()(ctx, network, address)
}

// Connect returns a client that writes to the partitions that its records name.
func (r *Rig) Connect(opts ...kgo.Opt) *admin.Client {
	r.T.Helper()
	options := admin.Options{Brokers: r.Addresses(), Timeout: 30 * time.Second, Version: "test", Dial: r.dial}
	c, err := admin.Connect(r.T.Context(), options, append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	r.Must(err)
	r.T.Cleanup(c.Close)
	return c
}

// CreateTopic takes configs as NAME=VALUE.
func (r *Rig) CreateTopic(name string, partitions int32, configs ...string) {
	r.T.Helper()
	set := map[string]*string{}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		set[name] = &value
	}
	_, err := r.Client.Admin.CreateTopic(r.T.Context(), partitions, -1, set, name)
	r.Must(err)
}

// Publish writes batches of three records of about 1 KiB to partition 0, over some seconds, so that segments roll.
func (r *Rig) Publish(topic string, batches int) {
	r.T.Helper()
	for i := range batches {
		var batch []*kgo.Record
		for key := range 3 {
			value := fmt.Appendf(nil, "%-1000d", time.Now().UnixNano())
			batch = append(batch, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%7, key), Value: value, Headers: []kgo.RecordHeader{{Key: "null"}}})
		}
		r.Must(r.Client.ProduceSync(r.T.Context(), batch...).FirstErr())
		wait.For(r.T.Context(), 300*time.Millisecond)
	}
}

// Read returns the committed records of a topic.
func (r *Rig) Read(topic string) (all []*kgo.Record) {
	r.T.Helper()
	c := r.Connect(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	defer c.Close()
	for {
		ctx, cancel := context.WithTimeout(r.T.Context(), 2*time.Second) // virtual time passes only if nothing else can go on
		fetched := c.PollFetches(ctx)
		cancel()
		if errors.Is(fetched.Err0(), context.DeadlineExceeded) {
			return all
		}
		r.Must(fetched.Err())
		all = append(all, fetched.Records()...)
	}
}

// Dump returns all that a consumer sees of a topic with one partition.
func (r *Rig) Dump(topic string) string {
	var out strings.Builder
	for _, rec := range r.Read(topic) {
		fmt.Fprintf(&out, "%d %d %d %s %.20s %#v\n", rec.Offset, rec.LeaderEpoch, rec.Timestamp.UnixMilli(), rec.Key, rec.Value, rec.Headers)
	}
	return out.String()
}

// WantDump compares the Dump of a topic, which must not be empty.
func (r *Rig) WantDump(topic, want string) {
	r.T.Helper()
	if got := r.Dump(topic); got != want || got == "" {
		r.T.Fatalf("%s has\n%s\nwant\n%s", topic, got, want)
	}
}

// Await polls for at most two minutes.
func (r *Rig) Await(what string, done func() bool) {
	r.T.Helper()
	for end := time.Now().Add(2 * time.Minute); !done(); wait.For(r.T.Context(), 500*time.Millisecond) {
		if time.Now().After(end) {
			r.T.Fatalf("waited in vain until %s", what)
		}
	}
}

// Gauge returns the sum of a metric over all nodes, and over the series that have all the given label values.
func (r *Rig) Gauge(name string, labelValues ...string) (sum float64) {
	for id := range r.Nodes {
		families, err := r.Node(id + 1).Metrics().Gather()
		r.Must(err)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				matches := 0
				for _, label := range m.GetLabel() {
					if slices.Contains(labelValues, label.GetValue()) {
						matches++
					}
				}
				if f.GetName() == name && matches == len(labelValues) {
					sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
				}
			}
		}
	}
	return sum
}

// LeaderOf returns the leader of partition 0, as node 1 knows it.
func (r *Rig) LeaderOf(topic string) *simtest.Node {
	local := r.Node(1).Local()
	return r.Node(local.Leader(local.Image().Topic(topic).ID, 0).Node)
}

// CreateBackup returns the result of a backup.
func (r *Rig) CreateBackup(store objectstore.Store, opts backup.CreateOptions) (*backup.Created, error) {
	return backup.Create(r.T.Context(), r.Client, store, opts, &backup.Progress{Note: r.T.Logf})
}

// BackUp makes a backup, and opens it.
func (r *Rig) BackUp(store objectstore.Store) *backup.Backup {
	r.T.Helper()
	made, err := r.CreateBackup(store, backup.CreateOptions{})
	r.Must(err)
	b, err := backup.Open(r.T.Context(), store, made.Summary, nil)
	r.Must(err)
	return b
}

// Call asks the HTTP API of the last node, which must agree.
func (r *Rig) Call(method, path, body string) (answer httpwire.Answer) {
	r.T.Helper()
	api := r.NewHTTPClient(2)
	defer api.Close()
	if status, err := api.Call(r.T.Context(), r.Nodes, method, "/v1/"+path, []byte(body), &answer); err != nil || status > 299 {
		r.T.Fatalf("%s %s: %d, %v, %+v", method, path, status, err, answer)
	}
	return answer
}

// Take returns the jobs that are ready, each with its number of deliveries.
func (r *Rig) Take(queue string) (jobs string) {
	for {
		taken := r.Call(http.MethodPost, "queues/"+queue+"/take?wait=1s&visibility=1h", "").Messages
		if len(taken) == 0 {
			return jobs
		}
		jobs += fmt.Sprintf("%s:%d ", taken[0].Value, taken[0].Deliveries)
	}
}

// WantJobs compares what Take returns.
func (r *Rig) WantJobs(queue, want string) {
	r.T.Helper()
	if got := r.Take(queue); got != want {
		r.T.Errorf("%s delivers %q, want %q", queue, got, want)
	}
}

// Republish brings a topic or queue of a backup back under a name.
func (r *Rig) Republish(b *backup.Backup, q admin.Queue, name string) {
	r.T.Helper()
	plan, err := b.PlanRepublish(q, name)
	r.Must(err)
	c := r.Connect(append(plan.ClientOptions(), kgo.DisableIdempotentWrite())...)
	defer c.Close()
	_, err = plan.Run(r.T.Context(), c, &backup.Progress{})
	r.Must(err)
}
