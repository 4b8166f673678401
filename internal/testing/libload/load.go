package libload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// The names of all topics and groups begin with Prefix.
const (
	Prefix   = "lib-"
	Orders   = Prefix + "orders"
	Invoices = Prefix + "invoices"
	Accounts = Prefix + "accounts"

	deadLetters = Prefix + "dead"
	inOrder     = Prefix + "in-order" // the consumer group of Orders
)

// queues lists each queue before the ones that get jobs from it.
var queues = []string{Orders, Accounts, Invoices, deadLetters}

// Role says what a program does, and so which rights it needs.
type Role string

// An Operator creates the queues. An Admin moves leaders and adds partitions.
const (
	Publisher Role = "publisher"
	Worker    Role = "worker"
	Operator  Role = "operator"
	Admin     Role = "admin"
)

// Config describes a Load. All fields are needed.
type Config struct {
	Seed uint64

	// Connect returns how a new program reaches the brokers, and a number that no other program has.
	Connect func(Role) (client.Config, uint32)
	// Now is the clock of the history, in nanoseconds.
	Now func() int64
	// Complain takes what no program may see, such as an error of Subscribe.
	Complain func(format string, args ...any)

	Visibility time.Duration // of the queues
	Session    time.Duration // the session time-out of the groups
	Pause      time.Duration // of a publisher between two calls, on average
	Life       time.Duration // of a program that is restarted, on average

	// MutexesStopTime leaves out the calls in which franz-go holds a mutex while it waits for a broker:
	// SubscribeInOrder, AckWith, and publishing before there is a producer id. It is for virtual time.
	MutexesStopTime bool
}

// within is how long a ready job may wait for a worker after the faults have ended, as
// docs/operation/reliability.md states it. A member that is gone keeps its partitions for the session time-out,
// and its jobs for the visibility time-out. The rest is for what clients and brokers take ten seconds to
// give up, such as a connection or an open transaction, and for the next heartbeat.
func (c *Config) within() time.Duration { return c.Session + c.Visibility + 20*time.Second }

const (
	deliveryLimit = 6
	pollEvery     = 100 * time.Millisecond
)

// Load is the programs and their history. One goroutine at a time calls its methods.
type Load struct {
	cfg    Config
	events history.Events
	rng    *rand.Rand
	admin  *client.Client

	publishing, working      context.Context
	stopPublishing, stopWork context.CancelFunc
	publishers, workers      sync.WaitGroup
	partitions               int // of the topics that grow, at most

	mu struct {
		sync.Mutex
		waiting   map[queued]bool // jobs that have to reach a worker
		reached   map[queued]bool
		confirmed int64 // when the publisher that is never restarted began its last call that has succeeded
	}
}

// queued is a job of one queue or group.
type queued struct {
	queue string
	job   history.Value
}

// New returns a Load that is not started.
func New(cfg Config) *Load {
	l := &Load{cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 0)), partitions: firstPartitions}
	l.mu.waiting = map[queued]bool{}
	l.mu.reached = map[queued]bool{}
	l.working, l.stopWork = context.WithCancel(context.Background())
	l.publishing, l.stopPublishing = context.WithCancel(l.working)
	return l
}

// Start creates the queues and starts the programs. There must be no faults yet.
func (l *Load) Start() error {
	if err := l.createQueues(); err != nil {
		return err
	}
	admin, err := l.newProgram(Admin)
	if err != nil {
		return err
	}
	l.admin = admin.Client

	const forEver = 0
	l.publishers.Go(func() { l.run(l.publishing, Publisher, forEver, (*program).publishSteadily) })
	l.publishers.Go(func() { l.run(l.publishing, Publisher, l.cfg.Life, (*program).publishForAWhile) })
	work := func(queue string, life time.Duration, way int) {
		l.workers.Go(func() {
			l.run(l.working, Worker, life, func(p *program, ctx context.Context) error { return subscriptions[way](p, ctx, queue) })
		})
	}
	for way := range subscriptions {
		work(Orders, l.cfg.Life, way)
	}
	work(Invoices, forEver, l.rng.IntN(len(subscriptions)))
	work(Accounts, forEver, l.rng.IntN(len(subscriptions)))
	work(Accounts, l.cfg.Life, l.rng.IntN(len(subscriptions)))
	l.workers.Go(func() { l.run(l.working, Worker, forEver, (*program).readDeadLetters) })
	if !l.cfg.MutexesStopTime {
		session := []kgo.Opt{kgo.SessionTimeout(l.cfg.Session), kgo.RebalanceTimeout(l.cfg.Session), kgo.HeartbeatInterval(time.Second)}
		l.workers.Go(func() { l.run(l.working, Worker, forEver, (*program).subscribeInOrder, session...) })
		l.workers.Go(func() { l.run(l.working, Worker, 2*l.cfg.Life, (*program).subscribeInOrder, session...) })
	}
	return nil
}

func (l *Load) createQueues() error {
	p, err := l.newProgram(Operator)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(l.working, 2*l.cfg.within())
	defer cancel()
	millis := func(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
	for _, name := range slices.Backward(queues) {
		o := client.QueueOptions{Partitions: 1, DeadLetterQueue: deadLetters, Configs: map[string]string{
			setting.Visibility: millis(l.cfg.Visibility), setting.Deliveries: strconv.Itoa(deliveryLimit), setting.Backoff: "50", setting.MaxBackoff: millis(longestDelay),
			"share.session.timeout.ms": millis(l.cfg.Session), "share.heartbeat.interval.ms": "1000",
		}}
		switch name {
		case Orders, Invoices:
			o.Partitions = firstPartitions
		case Accounts:
			o.Configs[setting.Order] = "key"
		case deadLetters:
			o.DeadLetterQueue = ""
			o.NoDeadLetters = true
			o.Configs[setting.Deliveries] = "1000"
		}
		if err := p.CreateQueue(ctx, name, o); err != nil {
			return errors.Join(err, p.Close())
		}
	}
	return p.Close()
}

// program is one process that uses the library. Its methods are safe for concurrent use, except those that publish.
type program struct {
	*client.Client
	load     *Load
	number   uint32
	began    int64
	rng      *rand.Rand
	seq      atomic.Uint64  // of its jobs
	outcomes sync.WaitGroup // of verdicts and messages, which are not recorded yet
}

func (l *Load) newProgram(role Role, opts ...kgo.Opt) (*program, error) {
	cfg, number := l.cfg.Connect(role)
	cfg.Options = slices.Concat(cfg.Options, opts)
	c, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	return &program{Client: c, load: l, number: number, began: l.cfg.Now(), rng: newRandom(l.cfg.Seed, number)}, nil
}

// run runs one program after the other until ctx ends. Each lives for about life; with zero there is only one.
func (l *Load) run(ctx context.Context, role Role, life time.Duration, main func(*program, context.Context) error, opts ...kgo.Opt) {
	for ctx.Err() == nil {
		p, err := l.newProgram(role, opts...)
		if err != nil {
			l.cfg.Complain("a %s of the library: %v", role, err)
			return
		}
		living, end := context.WithCancel(ctx)
		if life > 0 {
			time.AfterFunc(life/4+p.upTo(life*3/2), end)
		}
		err = main(p, living)
		if err != nil && !errors.Is(err, context.Canceled) {
			l.cfg.Complain("%s %d of the library ends with: %v", role, p.number, err)
		}
		end()
		_ = p.Close() // each message has its own result
		p.outcomes.Wait()
		wait.For(ctx, pollEvery)
	}
}

// note records an event, and keeps track of the jobs that have to reach a worker.
func (l *Load) note(e history.Event) {
	l.events.Add(e)
	l.mu.Lock()
	defer l.mu.Unlock()
	q := queued{e.Queue, e.Job}
	reaches := e.Kind == history.Delivered || e.Kind == history.DeadLetter
	if e.Queue == inOrder { // only its handlers can tell that a consumer group is done
		reaches = e.Verdict == history.Accept
	}
	switch {
	case reaches:
		l.mu.reached[q] = true
		delete(l.mu.waiting, q)
	case !l.mu.reached[q] && (e.Kind != history.Published || e.Outcome == history.OK):
		l.mu.waiting[q] = true
	}
}

// Calm says that there have been no faults since a time, and that there will be none until it returns. It
// publishes to each partition, and waits until all jobs so far have reached a worker, or are overdue.
func (l *Load) Calm(since int64) {
	ctx, cancel := context.WithTimeout(l.working, l.cfg.within())
	defer cancel()
	if err := l.probe(ctx); err != nil {
		l.cfg.Complain("a new publisher of the library, without faults: %v", err)
	}
	if !l.await(ctx, func() bool { return l.mu.confirmed >= since }) {
		l.cfg.Complain("the publisher of the library has had no confirmation for %v without faults", l.cfg.within())
	}
	l.awaitWorkers()
	l.noteCalm(since)
}

// awaitWorkers waits until the jobs that are waiting now have reached a worker, or are overdue.
func (l *Load) awaitWorkers() {
	l.mu.Lock()
	jobs := slices.Collect(maps.Keys(l.mu.waiting))
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(l.working, l.cfg.within()+2*longestDelay)
	defer cancel()
	l.await(ctx, func() bool {
		jobs = slices.DeleteFunc(jobs, func(q queued) bool { return !l.mu.waiting[q] })
		return len(jobs) == 0
	})
}

// await reports whether a condition holds before ctx ends. The condition is called with mu held.
func (l *Load) await(ctx context.Context, holds func() bool) bool {
	for {
		l.mu.Lock()
		ok := holds()
		l.mu.Unlock()
		if ok || !wait.For(ctx, pollEvery) {
			return ok
		}
	}
}

func (l *Load) noteCalm(since int64) {
	for _, name := range l.checked() {
		l.events.Add(history.Event{Kind: history.Calm, Queue: name, Start: since, End: l.cfg.Now()})
	}
}

// checked returns the queues and groups that have a history.
func (l *Load) checked() []string { return append(l.groupsOf(Orders), Accounts, Invoices) }

// groupsOf returns the groups that get the jobs of a topic.
func (l *Load) groupsOf(topic string) []string {
	if topic == Orders && !l.cfg.MutexesStopTime {
		return []string{Orders, inOrder}
	}
	return []string{topic}
}

// Finish ends the publishers, waits until the queues are empty, and ends the workers. There must be no faults.
func (l *Load) Finish() {
	since := l.cfg.Now()
	l.stopPublishing()
	l.publishers.Wait()
	ctx, cancel := context.WithTimeout(l.working, 3*l.cfg.within())
	defer cancel()
	// The last results and dead letters may be on their way when their queue looks empty for the first time.
	l.drain(ctx)
	wait.For(ctx, time.Second)
	left := l.drain(ctx)
	l.await(ctx, func() bool { return len(l.mu.waiting) == 0 })
	l.noteCalm(since)
	l.Close()
	for _, name := range l.checked() {
		l.events.Add(history.Event{Kind: history.Left, Queue: name, Number: left[name]})
	}
}

// drain waits until each queue is empty, or ctx ends. It returns how many jobs they have.
func (l *Load) drain(ctx context.Context) map[string]int64 {
	left := map[string]int64{}
	for _, name := range queues {
		for {
			asking, cancel := context.WithTimeout(l.working, l.cfg.within())
			d, err := l.admin.Depth(asking, name, "")
			cancel()
			left[name] = d.Ready + d.Locked + d.Delayed + d.Blocked
			if err == nil && left[name] == 0 {
				break
			}
			if !wait.For(ctx, pollEvery) {
				if err != nil {
					l.cfg.Complain("the library, without faults: %v", err)
				}
				break
			}
		}
	}
	return left
}

// Close ends all programs, and waits for them. Further calls do nothing.
func (l *Load) Close() {
	l.stopWork()
	l.publishers.Wait()
	l.workers.Wait()
	if l.admin != nil {
		_ = l.admin.Close() // it has published nothing
		l.admin = nil
	}
}

// Check judges the history so far. longestWait is how long a ready job has waited without faults.
func (l *Load) Check() (_ *history.Report, longestWait time.Duration) {
	return history.CheckLibrary(history.LibraryOptions{
		PromiseOptions: history.PromiseOptions{Ordered: []string{Accounts}, Lock: l.cfg.Visibility, MaxAnomalies: 20},
		InOrder:        []string{inOrder}, Within: l.cfg.within(),
	}, l.events.All())
}

// Write writes the history as text.
func (l *Load) Write(w io.Writer) error {
	if err := l.events.Write(w); err != nil {
		return fmt.Errorf("write the history of the library: %w", err)
	}
	return nil
}

// newRandom returns random numbers that the handlers of a program can share.
func newRandom(seed uint64, program uint32) *rand.Rand {
	return rand.New(&sharedSource{source: rand.NewPCG(seed, uint64(program))})
}

type sharedSource struct {
	mu     sync.Mutex
	source rand.Source
}

func (s *sharedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}

func (p *program) upTo(d time.Duration) time.Duration { return time.Duration(p.rng.Int64N(int64(d))) }
