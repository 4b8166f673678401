//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// upgrade is one way from a release to today's program.
type upgrade struct {
	release string // its commit
	level   int    // its feature level
	rolling bool   // the nodes are upgraded one by one; otherwise all restart together, unless there is a hold

	// hold, if set, runs before the upgrade. It must leave the nodes on a release, with the level held.
	// The operator then finalizes in the end.
	hold func(l *level10Load, awaitProgress func(when string))
}

// upgradeWithQueues upgrades a cluster from a release, node by node or by a full restart.
// A rolling restart follows, in which the nodes load
// what both versions have stored. Nothing may be lost, and nothing may be done twice.
//
// Throughout, clients write and read, workers accept and reject jobs, a producer commits and aborts
// transactions, and a worker acknowledges jobs in transactions.
//
// If the release has gateways, queues are also created, used and deleted over HTTP, SQS and AMQP. Other queues
// are idle, and must keep their jobs, settings, bindings and leases.
//
// If the release has tiered storage, schedules also publish one job for each tick, a queue pushes, a tiered
// topic grows, and today's program restores a backup that the release has made.
func upgradeWithQueues(t *testing.T, u upgrade) {
	takeTurn(t)
	release, level := u.release, u.level
	held := u.hold != nil
	seed := longtest.Seed(t)
	f := newFleet(t, 3, "--set", "share.coordinator.state.topic.num.partitions=3", "--set", "transaction.state.log.num.partitions=3",
		"--set", "group.share.session.timeout.ms=10000", "--set", "group.share.heartbeat.interval.ms=1000")
	var gateways *soak
	var metrics string
	if level >= gatewaysReleaseLevel {
		gateways = soakOn(f)
		metrics = gateways.ports[0].http
	} else {
		metrics = unusedAddress(t)
		f.node(1).args = append(f.node(1).args, "--http-listen", metrics)
	}
	var level10 *level10Load
	if level >= tieringReleaseLevel {
		level10 = gateways.prepareLevel10()
	}
	f.startRelease(release)
	f.awaitFeatureLevel(metrics, level)

	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, jobsTopic)
	l.pace = 10
	f.createTopic(jobsLetters, loadTopics[jobsTopic].partitions, "errors.deadletterqueue.group.enable", "true")
	l.configureJobs()
	var resting *restingQueues
	if gateways != nil {
		gateways.load, gateways.chaos = l, newChaos(f, seed)
		resting = gateways.beginResting(proctest.ReleaseBinary(t, release), level)
	}
	if level10 != nil {
		level10.begin(resting.released)
	}
	l.begin()
	l.client(func(client uint32, random *rand.Rand) {
		l.produce(producer{topics: []string{jobsTopic}, idempotent: true, burst: 20}, client, random)
	})
	workers := l.hire(jobsWorkers)
	orders := l.beginOrders(f.node(1))
	var queues *soakQueues
	if gateways != nil {
		queues = gateways.beginQueues()
	}
	awaitProgress := func(when string) {
		orders.awaitProgress(when)
		if queues != nil {
			queues.awaitProgress(when)
		}
		if level10 != nil {
			level10.awaitProgress(when)
		}
	}

	awaitProgress("with the release")
	if level10 != nil {
		level10.backUp(resting.released)
	}
	if held {
		u.hold(level10, awaitProgress)
	}
	if held || u.rolling {
		f.roll(l, func(s *server) { s.via = nil }, func(s *server) {
			awaitProgress("after a node's upgrade")
			resting.upgraded(1 + slices.Index(f.nodes, s))
		})
	} else {
		f.upgradeByFullRestart(l)
		awaitProgress("after the full restart")
	}
	if held {
		level10.finalize(level)
	}
	f.awaitFeatureLevel(metrics, node.FeatureLevel)
	if resting != nil {
		resting.checkEntries()
		resting.checkConsumer()
	}
	if !held { // a held upgrade has restarted each node at least three times already
		f.roll(l, func(*server) {}, func(*server) { awaitProgress("after a node's restart") })
	}

	l.end()
	l.awaitNoJobs()
	workers.dismiss()
	l.readLetters()
	l.checkJobs(workers)
	orders.check()
	if queues != nil {
		queues.end()
		resting.checkAtEnd()
	}
	if level10 != nil {
		level10.end()
	}
	f.checkComplaints()
}

// awaitFeatureLevel waits until the metrics at an address show that the cluster has a level.
func (f *fleet) awaitFeatureLevel(address string, level int) {
	f.t.Helper()
	want := fmt.Sprintf("\nfanfold_cluster_feature_level %d\n", level)
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); f.wait(100 * time.Millisecond) {
		resp, err := http.Get("http://" + address + "/metrics")
		if err != nil {
			f.t.Fatal(err)
		}
		page, err := io.ReadAll(resp.Body)
		if err := errors.Join(err, resp.Body.Close()); err != nil {
			f.t.Fatal(err)
		}
		if strings.Contains(string(page), want) {
			return
		}
	}
	f.t.Fatalf("the cluster has not reached feature level %d within a minute", level)
}

const (
	ordersQueue   = "orders"
	receiptsTopic = "receipts"
	orderItems    = 3 // records of a transaction, one for each partition
)

// outcome is what a producer knows about its transaction.
type outcome int

const (
	orderAborted outcome = iota
	orderCommitted
	orderInDoubt // the commit got no answer
)

// orderLoad writes orders in transactions. A worker takes their items from a queue, and publishes a
// receipt for each in the transaction that acknowledges it.
type orderLoad struct {
	*load
	outcomes          []outcome // by the order's number; only the producer uses it until the load ends
	commits, receipts atomic.Int64
	awaitsUpgrade     atomic.Bool // the library has refused the brokers, so there are no receipts yet
}

func (l *load) beginOrders(first *server) *orderLoad {
	l.t.Helper()
	o := &orderLoad{load: l}
	first.succeedInOwnVersion("", "queue", "create", ordersQueue, "--partitions", fmt.Sprint(orderItems), "--max-deliveries", "100", "--backoff", "0",
		"--brokers", l.brokers.addresses[0])
	l.brokers.createTopic(receiptsTopic, 3)
	l.client(o.produce)

	c, err := client.New(client.Config{Brokers: l.brokers.addresses})
	if err != nil {
		l.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(l.life) // it works on after the load, until the queue is empty
	ended := make(chan error)
	go func() { ended <- o.subscribe(ctx, c) }()
	l.t.Cleanup(func() {
		cancel()
		if err := errors.Join(<-ended, c.Close()); err != nil && !errors.Is(err, context.Canceled) {
			l.t.Errorf("the worker for orders: %v", err)
		}
	})
	return o
}

// subscribe works on the orders as soon as the library accepts the version of the brokers.
func (o *orderLoad) subscribe(ctx context.Context, c *client.Client) error {
	for {
		err := c.Subscribe(ctx, ordersQueue, o.work, client.Options{Concurrency: 4})
		if !errors.Is(err, client.ErrBrokerTooOld) {
			return err
		}
		o.awaitsUpgrade.Store(true)
		if !pause(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

func (o *orderLoad) work(ctx context.Context, m *client.Message) error {
	o.awaitsUpgrade.Store(false)
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err := m.AckWith(ctx, client.Message{Topic: receiptsTopic, Value: m.Value})
	if err == nil {
		o.receipts.Add(1)
	}
	return client.RetryAfter(10*time.Millisecond, err)
}

// produce writes orders until the load ends. After an error it goes on with a new client, as a
// restarted program would. The coordinator then ends the transaction that was left open.
func (o *orderLoad) produce(_ uint32, random *rand.Rand) {
	for failed := true; failed; {
		c, err := o.brokers.newClient(kgo.TransactionalID("orders"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err != nil {
			o.complain("%v", err)
			return
		}
		closesAtEnd := context.AfterFunc(o.life, c.Close) // only that ends a request that is under way
		for err = o.write(c, true); err == nil && pause(o.ctx, 100*time.Millisecond); {
			err = o.write(c, random.IntN(4) > 0)
		}
		if closesAtEnd() {
			c.Close()
		}
		failed = err != nil && pause(o.life, 100*time.Millisecond)
	}
}

// write writes the next order, and commits or aborts it.
func (o *orderLoad) write(c *kgo.Client, commit bool) error {
	ctx, cancel := context.WithTimeout(o.life, time.Minute)
	defer cancel()
	number := len(o.outcomes)
	o.outcomes = append(o.outcomes, orderAborted)
	if err := c.BeginTransaction(); err != nil {
		return err
	}
	var items []*kgo.Record
	for p := range int32(orderItems) {
		items = append(items, &kgo.Record{Topic: ordersQueue, Partition: p, Value: []byte(itemName(number, int(p)))})
	}
	if err := c.ProduceSync(ctx, items...).FirstErr(); err != nil {
		return err
	}
	if !commit {
		return c.EndTransaction(ctx, kgo.TryAbort)
	}
	o.outcomes[number] = orderInDoubt
	if err := c.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return err
	}
	o.outcomes[number] = orderCommitted
	o.commits.Add(1)
	return nil
}

func itemName(order, item int) string { return fmt.Sprintf("%d/%d", order, item) }

// awaitProgress waits for more commits and more receipts, so that no phase of the test passes without
// transactions.
func (o *orderLoad) awaitProgress(when string) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.life, 2*time.Minute)
	defer cancel()
	for commits, receipts := o.commits.Load(), o.receipts.Load(); o.commits.Load() < commits+3 || o.receipts.Load() < receipts+3 && !o.awaitsUpgrade.Load(); {
		if !pause(ctx, 50*time.Millisecond) {
			o.t.Fatalf("%s there were only %d commits and %d receipts in two minutes", when, o.commits.Load()-commits, o.receipts.Load()-receipts)
		}
	}
}

// check waits until the worker has caught up, and reports what is still wrong then.
func (o *orderLoad) check() {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.life, 2*time.Minute)
	defer cancel()
	for err := o.compare(); err != nil; err = o.compare() {
		if !pause(ctx, 500*time.Millisecond) {
			o.t.Fatal(err)
		}
	}
	o.t.Logf("figures: %d transactions, %d of them committed; %d receipts", len(o.outcomes), o.commits.Load(), o.receipts.Load())
}

// compare checks that readers see all of a committed order and nothing of an aborted one, and that
// each item which they see has one receipt.
func (o *orderLoad) compare() error {
	items, receipts := o.readCommitted(ordersQueue), o.readCommitted(receiptsTopic)
	for number, outcome := range o.outcomes {
		want := 0
		if outcome == orderCommitted || outcome == orderInDoubt && items[itemName(number, 0)] > 0 {
			want = 1
		}
		for i := range orderItems {
			if name := itemName(number, i); items[name] != want || receipts[name] < want || receipts[name] > 1 {
				return fmt.Errorf("item %s is there %d times and has %d receipts; want %d", name, items[name], receipts[name], want)
			}
		}
	}
	return nil
}

// readCommitted counts how often a topic has each value.
func (o *orderLoad) readCommitted(topic string) map[string]int {
	counts := map[string]int{}
	for value := range strings.FieldsSeq(succeed(o.t, "", "consume", topic, "-e", "--isolation", "read_committed", "--brokers", o.brokers.addresses[0])) {
		counts[value]++
	}
	return counts
}
