package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// operator does what people do with queues, one thing at a time, while faults go on. Its fields belong
// to the action that is under way, and otherwise to the run.
type operator struct {
	turns  bool // see Simulation.Turns
	w      *workload
	rng    *rand.Rand
	queues []*operatedQueue
	steady *Steady // nil: the workers are of the usual kind

	busy   atomic.Bool
	acting sync.WaitGroup
	failed error // an action could not be finished

	// The publisher of the troubled queue sends a batch that cannot be decoded, or large jobs.
	poison, large atomic.Bool

	publishers *clients
	workers    map[*operatedQueue]*clients
	lateBegun  bool
	held       bool // a redrive has failed

	backups  objectstore.Store
	backedUp *backup.Created // nil: there is none that the run can go on with
}

func newOperator(w *workload, steady *Steady) *operator {
	w.events = &history.Events{}
	o := &operator{w: w, rng: w.derive(), queues: operatedQueues(), steady: steady, workers: map[*operatedQueue]*clients{}}
	o.backups = objectstore.NewFolder(crashfs.NewMem(crashfs.MemOptions{}), "/backup")
	if steady != nil {
		o.queues = []*operatedQueue{{Topic: Topic{Name: "slow", Partitions: 1}}}
	}
	if w.cluster.cfg.Store != nil {
		o.tierQueues()
	}
	return o
}

// restoreFault is the name of the one action that happens between the phases.
const restoreFault = "restore"

// faultKinds returns the operator's actions as faults, and what else only these runs have.
func (o *operator) faultKinds() []faultKind {
	kind := func(name string, weight int, do func() error) faultKind {
		return faultKind{name, weight, 1, func(*faults, time.Duration) bool { return o.begin(name, do) }}
	}
	all := []faultKind{
		kind("changed settings", 10, o.changeSettings),
		kind("redrive", 10, o.redrive),
		kind("single jobs", 10, o.changeJobs),
		kind("purge", 3, o.purge),
		kind("topic created again", 3, o.createAgain),
		kind("no workers", 4, o.restWorkers),
		kind("new group", 4, o.addGroup),
		{"poison batch", 3, 1, func(*faults, time.Duration) bool { return !o.poison.Swap(true) }},
		{"large jobs", 3, 1, func(*faults, time.Duration) bool { return !o.large.Swap(true) }},
		{"clock step", 4, 1, (*faults).stepClocks},
		kind(backupFault, 6, o.backUp),
	}
	if o.w.cluster.cfg.Store != nil {
		all = append(all, kind(rewindFault, 6, o.rewind))
	}
	return all
}

// begin starts an action, unless one is under way.
func (o *operator) begin(name string, do func() error) bool {
	if !o.busy.CompareAndSwap(false, true) {
		return false
	}
	o.w.cluster.trace("operator: %s", name)
	o.acting.Go(func() {
		defer o.busy.Store(false)
		if err := do(); err != nil {
			o.failed = errors.Join(o.failed, fmt.Errorf("%s: %w", name, err))
		}
	})
	return true
}

// lateEffect is how long after a request that has failed its effect may still come.
const lateEffect = 20 * time.Second

// note records an event of a queue that ends now, or lateEffect later if an operator's request has failed.
func (o *operator) note(q *operatedQueue, e history.Event) {
	e.Queue, e.End = q.group(), o.w.history.Now()
	if e.Outcome != history.OK && e.Kind != history.Published {
		e.End += int64(lateEffect)
	}
	o.w.events.Add(e)
}

func outcomeOf(ok bool) history.Outcome {
	if ok {
		return history.OK
	}
	return history.Unknown
}

// command is like one run of the command line.
func (o *operator) command(do func(context.Context, *admin.Client) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*askTimeout)
	defer cancel()
	return o.w.newClient().command(ctx, do)
}

// command runs the code of the command line on the client's host, with any node as its broker.
func (cl *Client) command(ctx context.Context, do func(context.Context, *admin.Client) error) error {
	options := admin.Options{Brokers: []string{cl.cluster.Address(cl.anyNode())}, Timeout: askTimeout, Version: "simulated", Dial: cl.host.Dialer()}
	c, err := admin.Connect(ctx, options, kgo.DisableIdempotentWrite(), kgo.RecordDeliveryTimeout(askTimeout)) // see newKafka about producer ids
	if err == nil {
		defer c.Close()
		err = do(ctx, c)
	}
	if err != nil {
		cl.cluster.trace("operator: %v", err)
	}
	return err
}

// insist repeats a command until it succeeds. atOnce says that no attempt has failed.
func (o *operator) insist(do func(context.Context, *admin.Client) error) (atOnce bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), healthyWithin)
	defer cancel()
	for atOnce = true; ; atOnce = false {
		if err = o.command(do); err == nil || !wait.For(ctx, 500*time.Millisecond) {
			return atOnce, err
		}
	}
}

// pick returns one of the queues for which ok is true.
func (o *operator) pick(ok func(*operatedQueue) bool) *operatedQueue {
	some := slices.DeleteFunc(slices.Clone(o.queues), func(q *operatedQueue) bool { return !ok(q) })
	return some[o.rng.IntN(len(some))]
}

func (o *operator) createQueues(ctx context.Context) error {
	client := o.w.newClient()
	defer client.Close()
	for _, q := range o.queues {
		err := client.CreateTopic(ctx, q.Name, q.Partitions, -1, q.Configs)
		if err == nil && q.troubled {
			err = client.CreateTopic(ctx, q.letters(), q.Partitions, -1, map[string]string{"max.message.bytes": strconv.Itoa(deadLetterBytes)})
		}
		if err == nil && q.rewindable { // its dead letters are tiered too
			err = client.CreateTopic(ctx, q.letters(), q.Partitions, -1, q.Configs)
		}
		if err == nil && o.steady != nil {
			_, err = o.insist(q.create(settings{setting.Visibility: steadyLock, setting.Deliveries: 100}))
		} else if err == nil && !q.late {
			_, err = o.insist(q.create(settings{
				setting.Visibility: lockTime, setting.Deliveries: 4, setting.Order: q.ordered, setting.Delays: q.troubled, setting.Priorities: o.turns, setting.Fair: o.turns,
			}))
		}
		if err == nil && q.troubled {
			err = o.newPublisher(q).publishLater(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// settings has the values of flags by their configs.
type settings map[string]any

// create returns `queue create` with these flags.
func (q *operatedQueue) create(flags settings) func(context.Context, *admin.Client) error {
	return func(ctx context.Context, c *admin.Client) error {
		spec := queuewire.Spec{Queue: q.queue(), Configs: map[string]string{}}
		for name, value := range flags {
			if err := setting.Of(name).Put(spec.Configs, value); err != nil {
				return err
			}
		}
		_, err := admin.CreateQueue(ctx, c, spec)
		return err
	}
}

// changeSettings runs `queue create` again, with one flag.
func (o *operator) changeSettings() error {
	q := o.pick(func(q *operatedQueue) bool { return !q.late && (q.ordered || o.rng.IntN(3) == 0) })
	specs := []settings{
		{setting.Delays: q.troubled || o.rng.IntN(2) == 0},
		{setting.Delays: q.troubled || o.rng.IntN(2) == 0},
		{setting.Visibility: lockTime + time.Duration(o.rng.IntN(2))*time.Second},
		{setting.Deliveries: 3 + o.rng.IntN(4)},
		{setting.Backoff: time.Duration(o.rng.IntN(3)) * 50 * time.Millisecond, setting.MaxBackoff: time.Second},
	}
	_ = o.command(q.create(specs[o.rng.IntN(len(specs))])) // either result is right
	return nil
}

func (o *operator) redrive() error {
	q := o.pick(func(q *operatedQueue) bool { return q.redrivable })
	r := jobs.Redrive{Queue: q.queue(), Republish: len(o.groupsOf(q)) == 1 && o.rng.IntN(2) == 0}
	e := history.Event{Kind: history.Redriven, Start: o.w.history.Now()}
	err := o.command(func(ctx context.Context, c *admin.Client) error {
		_, err := r.Run(ctx, c.ChangeJobs)
		return err
	})
	e.Outcome, o.held = outcomeOf(err == nil), o.held || err != nil
	o.note(q, e)
	return nil
}

func (o *operator) purge() error {
	q := o.pick(func(q *operatedQueue) bool { return q.disposable })
	e := history.Event{Kind: history.Purged, Start: o.w.history.Now()}
	e.Outcome = outcomeOf(o.command(func(ctx context.Context, c *admin.Client) error {
		_, err := admin.PurgeQueue(ctx, c, q.queue(), nil, false)
		return err
	}) == nil)
	o.note(q, e)
	return nil
}

// withoutWorkers is how long jobs wait when their workers are away: longer than retention and compaction need.
const withoutWorkers = 5 * time.Second

func (o *operator) restWorkers() error {
	q := o.pick(func(q *operatedQueue) bool { return !q.late })
	o.workers[q].stop()
	wait.For(context.Background(), withoutWorkers)
	o.startWorkers(q)
	return nil
}

// createAgain deletes a topic and creates it again. Publishers go on at once, and workers later.
func (o *operator) createAgain() error {
	o.backedUp = nil // the clients cannot go back to a deleted topic
	q := o.pick(func(q *operatedQueue) bool { return q.disposable })
	groups := o.groupsOf(q)
	for _, g := range groups {
		o.workers[g].stop()
		defer o.startWorkers(g)
	}
	ctx, cancel := context.WithTimeout(context.Background(), healthyWithin)
	defer cancel()
	client := o.w.newClient()
	defer client.Close()
	start := o.w.history.Now()
	id, err := client.replaceTopic(ctx, &q.Topic)
	if err != nil {
		return err
	}
	for _, g := range groups { // nodes that lag go on with the old topic for a while
		o.note(g, history.Event{Kind: history.Deleted, TopicID: id, Start: start, Outcome: history.Unknown})
	}
	wait.For(ctx, withoutWorkers)
	for _, g := range groups {
		for began := false; !began; { // a node that lags may take the old topic for the queue's
			start := o.w.history.Now()
			atOnce, err := o.insist(func(ctx context.Context, c *admin.Client) error {
				if err := g.create(settings{})(ctx, c); err != nil {
					return err
				}
				topics, err := c.Admin.ListTopics(ctx, g.Name)
				began = topics[g.Name].ID != id
				return err
			})
			if err != nil {
				return err
			}
			o.note(g, history.Event{Kind: history.Rewound, Start: start, Outcome: outcomeOf(atOnce)})
		}
	}
	return nil
}

// replaceTopic deletes a topic and creates it again. It returns the id of the old one.
func (cl *Client) replaceTopic(ctx context.Context, t *Topic) (old [16]byte, err error) {
	for deleted := false; ; {
		if err = cl.refresh(ctx, t.Name); err == nil && !deleted {
			req := kmsg.NewPtrDeleteTopicsRequest()
			req.SetVersion(deleteTopicsVersion)
			if old == [16]byte{} {
				old = cl.topics[t.Name].id
			}
			req.TimeoutMillis, req.Topics = int32(askTimeout/time.Millisecond), []kmsg.DeleteTopicsRequestTopic{{TopicID: old}}
			var resp kmsg.Response
			if resp, err = cl.Ask(ctx, cl.anyNode(), req, 2*askTimeout); err == nil {
				err = kerr.ErrorForCode(resp.(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode)
			}
			deleted = err == nil || errors.Is(err, kerr.UnknownTopicID)
		} else if err == nil && cl.topics[t.Name].id != old {
			return old, nil
		} else if deleted = deleted || old != [16]byte{} && errors.Is(err, kerr.UnknownTopicOrPartition); deleted {
			err = cl.CreateTopic(ctx, t.Name, t.Partitions, -1, t.Configs)
		}
		if !wait.For(ctx, 100*time.Millisecond) {
			return old, fmt.Errorf("topic %s is not created again: %w", t.Name, errors.Join(err, ctx.Err()))
		}
	}
}

// addGroup sets the configs of a new group, and starts its workers as soon as that is confirmed.
func (o *operator) addGroup() error {
	o.backedUp = nil // it lacks the group
	if o.lateBegun {
		return nil
	}
	q := o.pick(func(q *operatedQueue) bool { return q.late })
	ctx, cancel := context.WithTimeout(context.Background(), healthyWithin)
	defer cancel()
	client := o.w.newClient()
	defer client.Close()
	o.lateBegun = true
	defer o.startWorkers(q)
	return configureGroup(ctx, client, &q.Topic, map[string]string{
		"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": strconv.Itoa(int(lockTime / time.Millisecond)),
	})
}

// restore takes snapshots of the nodes' disks, one after the other while clients go on. Then the cluster
// is lost, and the snapshots become the disks of a restored one. The caller starts it.
func (o *operator) restore(nodes []*Node) error {
	c := o.w.cluster
	start, copies := o.w.history.Now(), map[*Node]func() error{}
	for _, n := range nodes {
		c.trace("node %d is copied", n.ID)
		copies[n] = n.Copy(strconv.FormatInt(start, 10))
		wait.For(context.Background(), time.Duration(o.rng.IntN(2000))*time.Millisecond)
	}
	o.stopClients()
	var errs []error
	for _, n := range nodes {
		errs = append(errs, copies[n]())
	}
	for _, q := range o.queues {
		o.note(q, history.Event{Kind: history.Restored, Start: start})
	}
	o.startClients()
	return errors.Join(errs...)
}
