package simtest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/libload"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// Topic is a topic of the workload.
type Topic struct {
	Name       string
	Partitions int32
	Factor     int  // replication factor, if there are that many nodes; zero: 3; −1: the cluster's default
	Trimmed    bool // clients delete some of its records
	Configs    map[string]string
	Group      map[string]string // configs of the share group that works on its records; nil: none does
	GroupName  string            // of that group; "": after the topic
	Poisoned   bool              // some of its batches cannot be decoded

	Transactions bool // clients write transactions there

	// Shortened has the first segment of each partition deleted before the clients begin. Whoever
	// needs the log from its beginning then gets whole segments instead of entries.
	Shortened bool
}

// shortenedBy is how many records are deleted then.
const shortenedBy = 2

// workload is what clients do with a cluster, and the history of what they saw.
type workload struct {
	cluster   *Cluster
	history   *history.Recorder
	events    *history.Events // in a run with an operator, in the place of the history
	library   *libload.Load   // nil: package client takes no part
	mirroring *mirroring      // nil: the run has one cluster
	topics    []*Topic
	moving    bool // replicas are being moved
	rng       *rand.Rand
	calm      atomic.Bool // the moving of replicas pauses

	transactions *transactionLog
	onlyStored   int64 // see TieredFigures

	requests   atomic.Int64 // sent
	failedAsks atomic.Int64 // requests without an answer
	refusals   atomic.Int64 // answers that say to try again
	moves      atomic.Int64 // of replicas; begun or cancelled

	mu struct {
		sync.Mutex
		producers  uint32
		clients    uint32
		groups     uint32
		owners     map[int64]uint32 // of producer ids
		complaints []string
		codes      map[string]int64 // of refusals
		ends       map[place]int64  // the highest that a leader has told
		deletions  map[place]int64  // the highest offset before which records had to be deleted
		awaited    map[progress]bool
		deleted    map[string]bool // groups
	}
}

// complaintsKept is the largest number of complaints that are kept.
const complaintsKept = 50

func newWorkload(c *Cluster, seed uint64, h *history.Recorder, topics []*Topic) *workload {
	w := &workload{cluster: c, history: h, topics: topics, rng: randOf(seed, "workload"), transactions: newTransactionLog()}
	w.mu.owners = map[int64]uint32{}
	w.mu.codes = map[string]int64{}
	w.mu.ends = map[place]int64{}
	w.mu.deletions = map[place]int64{}
	w.mu.deleted = map[string]bool{}
	return w
}

func (w *workload) count(n *atomic.Int64) { n.Add(1) }

// refused counts an answer that says to try again.
func (w *workload) refused(err error) {
	w.refusals.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.codes[err.Error()]++
}

// complain notes something that no client may see.
func (w *workload) complain(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.cluster.trace("WRONG: %s", text)
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.mu.complaints) < complaintsKept {
		w.mu.complaints = append(w.mu.complaints, text)
	}
}

// progress is a sign that clients get on. If nothing is wrong, there are new ones all the
// time.
type progress struct {
	what string
	place
}

// made notes progress.
func (w *workload) made(what string, at place) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.mu.awaited, progress{what, at})
}

// goesOn waits until records of each partition are acknowledged and read, and offsets are
// committed. A cluster may look healthy and do none of this.
func (w *workload) goesOn(ctx context.Context) error { return w.goesOnFor(ctx, goesOnWithin) }

// goesOnFor is goesOn with another time limit.
func (w *workload) goesOnFor(ctx context.Context, within time.Duration) error {
	awaited := map[progress]bool{{"offsets committed", place{}}: true}
	for _, t := range w.topics {
		for number := range t.Partitions {
			awaited[progress{"records acknowledged", place{t, number}}] = true
			awaited[progress{"records read", place{t, number}}] = true
			if t.Group != nil {
				awaited[progress{"records worked on", place{t, number}}] = true
			}
			if t.Transactions {
				awaited[progress{"committed records read", place{t, number}}] = true
				awaited[progress{"transactions committed", place{}}] = true
			}
		}
	}
	w.mu.Lock()
	w.mu.awaited = awaited
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for {
		w.mu.Lock()
		missing := ""
		for p := range awaited {
			missing = p.String()
		}
		w.mu.Unlock()
		if missing == "" {
			w.cluster.trace("clients go on")
			return nil
		}
		if !wait.For(ctx, healthPoll) {
			return fmt.Errorf("for %v in which the cluster should have worked, there were no %s", within, missing)
		}
	}
}

// String names it.
func (p progress) String() string {
	if p.topic == nil {
		return p.what
	}
	return fmt.Sprintf("%s in %s-%d", p.what, p.topic.Name, p.partition)
}

// newProducer returns the number for a new producer's records.
func (w *workload) newProducer() uint32 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.producers++
	return w.mu.producers
}

// ownID notes to whom a producer id belongs. Nobody else may ever get it.
func (w *workload) ownID(id int64, producer uint32) {
	w.mu.Lock()
	other, taken := w.mu.owners[id]
	w.mu.owners[id] = producer
	w.mu.Unlock()
	if taken {
		w.complain("producer %d gets the producer id %d, which producer %d has", producer, id, other)
	}
}

// newGroup returns the number of a new group.
func (w *workload) newGroup() uint32 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.groups++
	return w.mu.groups
}

// newNumber returns the number of the next client. Each is used only once in a run.
func (w *workload) newNumber() uint32 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.clients++
	return w.mu.clients
}

// newClient returns the next client.
func (w *workload) newClient() *Client { return w.cluster.NewClient(w.newNumber()) }

// create creates the topics.
func (w *workload) create(ctx context.Context) error {
	client := w.newClient()
	defer client.Close()
	for _, t := range w.topics {
		factor := int16(min(cmp.Or(t.Factor, 3), len(w.cluster.nodes)))
		if err := client.CreateTopic(ctx, t.Name, t.Partitions, factor, t.Configs); err != nil {
			return err
		}
		if t.Group != nil {
			if err := w.createQueue(ctx, client, t, factor); err != nil {
				return err
			}
		}
		if t.Shortened {
			if err := w.shorten(ctx, client, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// producerKinds has the different ways to produce.
var producerKinds = []producer{
	{acks: -1, idempotent: true, think: 20 * time.Millisecond},
	{acks: -1, idempotent: true, think: 40 * time.Millisecond},
	{acks: -1, idempotent: true, think: 80 * time.Millisecond},
	{acks: -1, think: 60 * time.Millisecond},
	{acks: 1, think: 100 * time.Millisecond},
	{acks: 0, think: 200 * time.Millisecond},
}

// producerOf returns a producer of a kind, with a client of its own.
func (w *workload) producerOf(kind producer, topics ...*Topic) *producer {
	p := &kind
	p.w, p.client, p.rng, p.topics = w, w.newClient(), w.derive(), topics
	codec := record.None
	if w.rng.IntN(4) == 0 && p.valueBytes == 0 { // large values are meant to fill the network
		codec = record.LZ4
	}
	var err error
	if p.builder, err = record.NewBuilder(codec, 0); err != nil {
		panic(fmt.Sprintf("simtest: %v", err))
	}
	return p
}

// start makes all clients work until ctx ends.
func (w *workload) start(ctx context.Context, wg *sync.WaitGroup) {
	kinds := producerKinds
	if w.library != nil {
		kinds = kinds[1:] // its publishers are idempotent too
	}
	for _, kind := range kinds {
		p := w.producerOf(kind, w.topics...)
		wg.Go(func() { p.run(ctx) })
	}
	for _, t := range w.topics {
		c := w.newConsumer(w.newClient(), w.derive(), t, t.numbers()...)
		if t == w.topics[0] {
			c.rack = rackOf(1)
		}
		wg.Go(func() { c.run(ctx, 20*time.Millisecond) })
	}
	if w.cluster.cfg.HTTP {
		p := w.newHTTPUser()
		wg.Go(func() { p.publish(ctx) })
	}
	for range 2 {
		c := &committer{w: w, client: w.newClient(), rng: w.derive()}
		wg.Go(func() { c.run(ctx, 50*time.Millisecond) })
	}
	group := w.newGroup()
	for range 2 {
		m := w.newMember(group, w.kept())
		wg.Go(func() { m.run(ctx) })
	}
	for range 3 {
		o := &observer{w: w, client: w.newClient(), rng: w.derive()}
		wg.Go(func() { o.run(ctx, 20*time.Millisecond) })
	}
	for _, n := range w.cluster.nodes {
		o := &observer{w: w, client: w.newClient(), rng: w.derive()}
		wg.Go(func() { o.insist(ctx, n.ID, 100*time.Millisecond) })
	}
	if nodes := len(w.cluster.nodes); w.moving && nodes > 1 {
		m := &mover{w: w, client: w.newClient(), rng: w.derive(), least: leastReplicas(w.cluster.cfg.Seed, nodes)}
		wg.Go(func() { m.run(ctx, time.Second) })
	}
}

// startWorkers makes the workers work until ctx ends.
func (w *workload) startWorkers(ctx context.Context, wg *sync.WaitGroup) {
	workers := 3
	if w.library != nil {
		workers = 2
	}
	for _, t := range w.queues() {
		for i := range workers {
			work := w.anyWorker(t, i)
			wg.Go(func() { work(ctx) })
		}
	}
}

// kept returns the topics from which nothing is deleted.
func (w *workload) kept() []*Topic {
	return slices.DeleteFunc(slices.Clone(w.topics), func(t *Topic) bool { return t.Trimmed })
}

// derive returns random numbers for one client.
func (w *workload) derive() *rand.Rand { return rand.New(rand.NewPCG(w.rng.Uint64(), w.rng.Uint64())) }

// readAll reads all topics to their ends.
func (w *workload) readAll(ctx context.Context) error {
	for _, t := range w.topics {
		c := w.newConsumer(w.newClient(), w.derive(), t, t.numbers()...)
		err := c.readAll(ctx)
		c.client.Close()
		if err != nil {
			return err
		}
	}
	return nil
}
