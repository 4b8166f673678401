//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// Processes read one topic and write it to another, in transactions with their offsets.
const (
	copyFrom       = "orders"
	copyTo         = "copies"
	copyPartitions = 3
	copyGroup      = "copiers"
	copiers        = 2

	copierCommand = "test-transaction-copier"

	// copyStuckAfter is how long nothing may be copied, on a machine that does much else.
	copyStuckAfter = 2 * time.Minute
)

func init() { programs[copierCommand] = copyInTransactions }

// TestKilledNodesAndCopiersCopyOnce kills nodes and clients while transactions are being
// committed, again and again. In the end each partition of the output has exactly what that of
// the input has, in the same order.
func TestKilledNodesAndCopiersCopyOnce(t *testing.T) {
	kills, seed := clusterKills(t, 1)
	f := newFleet(t, 3, "--set", "transaction.state.log.num.partitions=3")
	f.start()
	f.createTopic(copyFrom, copyPartitions)
	f.createTopic(copyTo, copyPartitions)
	c := newCopying(f)
	for i := range c.copiers {
		c.start(i)
	}
	stop := c.write(10 * time.Millisecond)
	harm := newChaos(f, seed)
	harm.kinds = c.kinds()
	for range kills {
		harm.fault()
	}
	stop()
	f.awaitInSync()
	c.awaitEnd()
	t.Logf("figures: %s; %d clients killed; %d records, %d transactions", harm, c.killed, c.compare(), c.commits)
	f.checkComplaints()
}

// copying is a topic that processes copy in transactions.
type copying struct {
	t       *testing.T
	fleet   *fleet
	writer  *access // of the input
	client  *kgo.Client
	copiers [copiers]*proctest.Process
	killed  int

	authority string // with this file, the processes log in as the soak's user copier

	commits, aborts int // that were begun by processes that have been killed
}

func newCopying(f *fleet) *copying {
	return &copying{t: f.t, fleet: f, writer: &f.access, client: f.client()}
}

func copierID(i int) string { return fmt.Sprint("copier-", i) }

func (c *copying) start(i int) {
	c.copiers[i] = startProgram(c.t, proctest.Options{
		Args: []string{copierCommand, copierID(i), strings.Join(c.fleet.addresses, ","), c.authority}, Limit: processLimit(),
	})
}

// write writes the numbers from 0 on to each partition of the input, until stop is called. That waits
// until all are acknowledged.
func (c *copying) write(every time.Duration) (stop func()) {
	producer := c.writer.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(copyFrom))
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for n := 0; pause(ctx, every); n++ {
			for p := range int32(copyPartitions) {
				producer.Produce(context.Background(), &kgo.Record{Partition: p, Value: fmt.Append(nil, n)}, func(_ *kgo.Record, err error) {
					if err != nil && !errors.Is(err, kgo.ErrClientClosed) { // the test has failed then
						c.t.Errorf("write the input: %v", err)
					}
				})
			}
		}
	}()
	c.t.Cleanup(func() {
		cancel()
		<-done
	})
	return func() {
		c.t.Helper()
		cancel()
		<-done
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
		defer cancel()
		if err := producer.Flush(ctx); err != nil {
			c.t.Fatalf("write the input: %v", err)
		}
	}
}

// kinds are whom to kill during a commit.
func (c *copying) kinds() []faultKind {
	during := func(victims func(h *chaos, copier int) []int32) func(h *chaos) {
		return func(h *chaos) {
			copier := h.random.IntN(copiers)
			nodes := victims(h, copier)
			c.awaitCommit(copier)
			pause(c.t.Context(), h.upTo(5*time.Millisecond))
			h.kill(nodes...)
			if len(nodes) == 0 || h.random.IntN(3) == 0 {
				c.kill(copier)
			}
			h.restart(2*time.Second, nodes...)
		}
	}
	leader := func(topic string) func(h *chaos, _ int) []int32 {
		return func(h *chaos, _ int) []int32 {
			h.topics = []chaosTopic{{topic, copyPartitions}}
			return []int32{h.leader()}
		}
	}
	return []faultKind{
		{"client killed", during(func(*chaos, int) []int32 { return nil })},
		{"coordinator of the transaction killed", during(func(_ *chaos, copier int) []int32 { return []int32{c.coordinator(1, copierID(copier))} })},
		{"coordinator of the group killed", during(func(*chaos, int) []int32 { return []int32{c.coordinator(0, copyGroup)} })},
		{"leader of the output killed", during(leader(copyTo))},
		{"leader of the input killed", during(leader(copyFrom))},
		{"all nodes killed", during(func(h *chaos, _ int) []int32 { return h.all() })},
	}
}

// awaitCommit waits until a copier begins to commit.
func (c *copying) awaitCommit(copier int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), copyStuckAfter)
	defer cancel()
	p := c.copiers[copier]
	before := len(p.Stdout())
	if err := p.Await(ctx, func(out string) bool { return strings.Contains(out[before:], ".") }); err != nil {
		c.t.Fatalf("%s commits nothing for %v: %v", copierID(copier), copyStuckAfter, err)
	}
}

func (c *copying) kill(copier int) {
	p := c.copiers[copier]
	p.Kill()
	c.killed++
	c.count(p)
	c.start(copier)
}

// count adds the transactions of a process.
func (c *copying) count(p *proctest.Process) {
	out := p.Stdout()
	c.commits, c.aborts = c.commits+strings.Count(out, "."), c.aborts+strings.Count(out, "x")
}

// coordinator returns the coordinator of a group (kind 0) or transactional id (kind 1).
func (c *copying) coordinator(kind int8, key string) int32 {
	c.t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorType, req.CoordinatorKey, req.CoordinatorKeys = kind, key, []string{key}
	for began := time.Now(); ; {
		resp, err := req.RequestWith(c.t.Context(), c.client)
		if err == nil {
			if err = kerr.ErrorForCode(resp.Coordinators[0].ErrorCode); err == nil {
				return resp.Coordinators[0].NodeID
			}
		}
		if time.Since(began) > copyStuckAfter || !pause(c.t.Context(), 20*time.Millisecond) {
			c.t.Fatalf("find the coordinator of %s: %v", key, err)
		}
	}
}

// awaitEnd waits until all is copied, and no transaction is open.
func (c *copying) awaitEnd() {
	c.t.Helper()
	admin := kadm.NewClient(c.client)
	missing := func() (what string, err error) {
		ends, err := endOffsets(c.t.Context(), admin, copyFrom)
		if err != nil {
			return "", err
		}
		fetched, err := admin.FetchOffsets(c.t.Context(), copyGroup)
		if err != nil {
			return "", err
		}
		at := map[int32]int64{}
		fetched.Each(func(o kadm.OffsetResponse) { at[o.Partition] = o.At })
		if !maps.Equal(at, ends) {
			return fmt.Sprintf("the group is at %v of %v", at, ends), nil
		}
		stable, err := offsetsOf(admin.ListCommittedOffsets(c.t.Context(), copyTo))
		if err != nil {
			return "", err
		}
		if ends, err = endOffsets(c.t.Context(), admin, copyTo); err == nil && !maps.Equal(stable, ends) {
			return fmt.Sprintf("the output is decided up to %v of %v", stable, ends), nil
		}
		return "", err
	}
	before := ""
	for moved := time.Now(); ; {
		what, err := missing()
		if what == "" && err == nil {
			return
		}
		if what != before {
			before, moved = what, time.Now()
		}
		if time.Since(moved) > copyStuckAfter || !pause(c.t.Context(), 50*time.Millisecond) {
			c.t.Fatalf("for %v: %s, %v", copyStuckAfter, what, err)
		}
	}
}

// compare compares the topics, and returns how many records they have.
func (c *copying) compare() (records int) {
	c.t.Helper()
	for _, p := range c.copiers {
		c.count(p)
		p.Kill()
	}
	from, to := c.values(copyFrom), c.values(copyTo)
	for p := range int32(copyPartitions) {
		records += len(from[p])
		if slices.Equal(from[p], to[p]) {
			continue
		}
		at := 0
		for at < min(len(from[p]), len(to[p])) && from[p][at] == to[p][at] {
			at++
		}
		c.t.Errorf("partition %d: %d records were written and %d copied; from record %d on: %q and %q",
			p, len(from[p]), len(to[p]), at, from[p][at:min(at+10, len(from[p]))], to[p][at:min(at+10, len(to[p]))])
	}
	if records == 0 || c.commits == 0 {
		c.t.Error("nothing was copied")
	}
	return records
}

// values returns the committed records of each partition.
func (c *copying) values(topic string) map[int32][]string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	all := map[int32][]string{}
	_, _, err := c.fleet.readAll(ctx, topic, func(r *kgo.Record) {
		if !r.Attrs.IsControl() {
			all[r.Partition] = append(all[r.Partition], string(r.Value))
		}
	}, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	if err != nil {
		c.t.Fatalf("read %s: %v", topic, err)
	}
	return all
}

// copyInTransactions copies records until it is killed: os.Args are its transactional id and
// the brokers. Before each commit it writes a dot. It aborts some transactions on purpose, and
// writes an x for those.
func copyInTransactions() {
	var login []kgo.Opt
	if authority := os.Args[4]; authority != "" {
		config, err := trusting(authority)
		if err != nil {
			panic(err)
		}
		login = soakLogin(config, "copier")
	}
	for {
		if err := copyWith(context.Background(), os.Args[2], strings.Split(os.Args[3], ","), login); err != nil {
			fmt.Fprintf(os.Stderr, "%s begins anew: %v\n", os.Args[2], err)
		}
	}
}

// copyWith copies with one client, until that has an error.
func copyWith(ctx context.Context, id string, brokers []string, login []kgo.Opt) error {
	session, err := kgo.NewGroupTransactSession(append(login,
		kgo.SeedBrokers(brokers...), kgo.TransactionalID(id), kgo.TransactionTimeout(20*time.Second), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(copyGroup), kgo.InstanceID(id), kgo.ConsumeTopics(copyFrom), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(20*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	)...)
	if err != nil {
		return err
	}
	defer session.Close()
	// The process before this one may have left a transaction, which its offsets wait for.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return err
	}
	for {
		records := session.PollRecords(ctx, 50).Records()
		if len(records) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		failed := kgo.AbortingFirstErrPromise(session.Client())
		for _, r := range records {
			session.Produce(ctx, &kgo.Record{Topic: copyTo, Partition: r.Partition, Value: r.Value}, failed.Promise())
		}
		commit := failed.Err() == nil && rand.IntN(10) > 0
		fmt.Print(map[bool]string{true: ".", false: "x"}[commit])
		if _, err := session.End(ctx, kgo.TransactionEndTry(commit)); err != nil {
			return err
		}
	}
}
