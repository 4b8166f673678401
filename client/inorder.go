package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/wait"
)

// SubscribeInOrder reads a topic as a member of a consumer group. It calls handler for one message of a partition at a
// time, so messages with the same key are handled in order. The group's members share the partitions, and
// [Options.Concurrency] limits how many partitions this member works on at once.
//
// No other member starts a partition until this member's handler has returned, also during a shutdown. The exception
// is that the group's session or rebalance timeout expires, and then the handler's context ends first, with [ErrLost].
//
// If the handler fails, the message is retried, and the rest of its partition waits. A rejected message is copied to
// [Options.DeadLetterTopic], or logged and skipped if there is none. In other respects it is like [Client.Subscribe].
// A topic that is missing is an error after ten seconds.
func (c *Client) SubscribeInOrder(ctx context.Context, topic string, handler Handler, options Options) error {
	o, err := options.withDefaults(topic)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	o.BatchSize = 1
	handler = o.wrap(handler)
	return c.subscribeInOrder(ctx, topic, &o, func(ctx context.Context, batch []*Message) { c.handle(ctx, batch[0], handler, &o) })
}

// SubscribeBatchInOrder is like [Client.SubscribeInOrder], but passes up to [Options.BatchSize] consecutive messages of
// one partition to the handler. The handler may work in any order, and may stop at the first failure, because a failure
// or a rejection makes the whole batch be delivered again. Each message that has failed is then delivered alone.
//
// To avoid repeats, call [Message.Ack] for each message that is done. Acknowledged messages at the start of the batch
// are not delivered again.
func (c *Client) SubscribeBatchInOrder(ctx context.Context, topic string, handler BatchHandler, options Options) error {
	o, err := options.forBatches(topic)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	return c.subscribeInOrder(ctx, topic, &o, func(ctx context.Context, batch []*Message) { c.handleBatch(ctx, batch, handler, &o) })
}

// checkForStream validates the options of a consumer group.
func (o *Options) checkForStream(topic string) error {
	switch {
	case o.RequireQueue:
		return errors.New("Options.RequireQueue is for queues, and SubscribeInOrder joins a consumer group")
	case o.Start < 0 || o.Start > StartNow:
		return errors.New("Options.Start must be StartOldest or StartNow")
	case o.Start != 0 && !o.StartAt.IsZero():
		return errors.New("set only one of Options.Start and Options.StartAt")
	case o.DeadLetterTopic != "" && o.DeadLetterTopic == topic:
		return errors.New("Options.DeadLetterTopic must differ from the topic that is read")
	}
	return nil
}

// laneHandler runs the program's handler for some messages of a partition, and gives each of them a verdict.
type laneHandler func(ctx context.Context, batch []*Message)

func (c *Client) subscribeInOrder(ctx context.Context, topic string, o *Options, handler laneHandler) error {
	if err := o.checkForStream(topic); err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	if o.Backoff == nil {
		o.Backoff = streamBackoff
	}
	start, err := c.prepareGroup(ctx, topic, o)
	if err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the program has ended the subscription
		}
		return fmt.Errorf("subscribe to %s: %w", topic, err)
	}
	for {
		if err := c.readInOrder(ctx, topic, handler, o, start); !errors.Is(err, errMadeAgain) {
			return err
		}
		start = nil
	}
}

// errMadeAgain ends a reader whose topic was deleted and made again: franz-go does not follow.
var errMadeAgain = errors.New("the topic was recreated")

func (c *Client) readInOrder(ctx context.Context, topic string, handler laneHandler, o *Options, start map[int32]int64) (err error) {
	reading, stop := context.WithCancel(ctx)
	defer stop()
	running, stopHandlers := handlerContext(reading)
	defer stopHandlers()
	// connected outlasts the subscription, because the member keeps its partitions until its handlers have returned.
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	r := &reader{client: c, topic: topic, handler: handler, o: o, start: start, reading: reading, stop: stop}
	r.clock = wait.ClockOf(c.cfg.Brokers[0])
	r.slots = make(chan struct{}, o.Concurrency)
	r.letters = make(chan struct{}, 1)
	r.membership = newMembership(running, c.log, o.Group, cmp.Or(c.serverSession, defaultServerSession))
	r.mu.lanes = map[int32]*lane{}
	r.mu.next = map[int32]int64{}
	r.mu.Lock() // the client may call assigned at once
	r.kafka, err = c.connect(r.kafkaOptions(connected)...)
	r.mu.Unlock()
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", topic, err)
	}
	var heartbeats sync.WaitGroup
	heartbeats.Go(func() { r.membership.sendHeartbeats(connected) })
	defer func() {
		disconnect() // or Close would wait for a rebalance
		heartbeats.Wait()
		r.kafka.Close()
		r.membership.enter(stateOutside)
	}()

	watched := make(chan error, 1)
	go func() {
		defer stop()
		watched <- r.watchTopic(reading)
	}()
	err = r.read(reading)
	stop()
	err = cmp.Or(<-watched, err)
	if o.Grace > 0 {
		defer time.AfterFunc(o.Grace, stopHandlers).Stop()
	}
	r.end(r.partitionsWithLanes())
	if failure := r.failure.Load(); failure != nil {
		err = *failure
	}
	if failed := r.leave(connected); failed != nil && err == nil {
		err = fmt.Errorf("commit the offsets of %s: %w", topic, c.dials.explain(failed))
	}
	return err
}

func (r *reader) kafkaOptions(ctx context.Context) []kgo.Opt {
	options := []kgo.Opt{
		kgo.ConsumerGroup(r.o.Group),
		kgo.WithContext(ctx),
		kgo.ConsumeTopics(r.topic),
		kgo.AutoCommitMarks(),
		kgo.AutoCommitInterval(time.Second),
		kgo.KeepControlRecords(), // so that the group commits past the last transaction marker, and has no lag
		kgo.MetadataMaxAge(lookEvery),
		kgo.RetryBackoffFn(toCoordinator.Pause),
		kgo.AdjustFetchOffsetsFn(r.assigned),
		kgo.OnPartitionsRevoked(r.revoked),
		kgo.OnPartitionsLost(r.lost),
		kgo.WithHooks(&r.client.dials, r.membership),
		kgo.FetchMaxWait(streamFetchWait),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchMaxBytes(maxLetterBytes), // only the dead-letter topic's own limit should apply
	}
	if !r.o.ReadUncommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if r.client.cfg.Name == "" {
		host, program := thisProgram()
		options = append(options, kgo.ClientID(cmp.Or(program, "fanfold-go")+"@"+cmp.Or(host, "unknown")))
	}
	return options
}

// reader reads the partitions that its group has given it. Each has a goroutine, its lane.
type reader struct {
	client  *Client
	kafka   *kgo.Client
	topic   string
	clock   *wait.Clock // of backoffs
	handler laneHandler
	o       *Options
	start   map[int32]int64       // where partitions without a committed offset begin; if missing, at the oldest message
	letters chan struct{}         // full while a dead letter is written, so that an error is about that record
	reading context.Context       // ends with the subscription
	stop    context.CancelFunc    // ends the subscription
	failure atomic.Pointer[error] // why a lane has ended the subscription
	slots   chan struct{}         // one is taken while a handler runs

	laneCount  atomic.Int32
	membership *membership
	firstJoin  time.Time   // used only by assigned
	leaving    atomic.Bool // the last commit is over, so another attempt would only delay the leave

	mu struct {
		sync.Mutex
		// lanes keeps a lane until its handler has returned, so that a revocation can wait for it.
		lanes   map[int32]*lane
		next    map[int32]int64 // the partitions of this member, and the offsets that they should continue with; negative: any
		topicID [16]byte        // of the records that were fetched; zero: it is not known
		// endPoll interrupts the running poll, and waits until its records are in their lanes. It is nil before the first poll.
		endPoll func()
	}
}

// streamFetchWait is how long a fetch waits for records. A partition that was paused is not read until that fetch returns.
const streamFetchWait = 500 * time.Millisecond

// lookEvery is how often members look whether the topic has more partitions.
const lookEvery = 10 * time.Second

// watchTopic returns why the topic cannot be read, or nil when ctx ends.
func (r *reader) watchTopic(ctx context.Context) error {
	topic := r.topic
	o := outage{topic: topic, group: r.o.Group, rotation: &r.client.rotation}
	var id [16]byte
	for failures := 0; ; {
		var t topicMetadata
		err := o.ask(ctx, &r.client.dials, func(ctx context.Context) (err error) {
			t, err = describeTopic(ctx, r.kafka, topic)
			return err
		})
		if hopeless := o.hopeless(err, time.Now()); hopeless != nil {
			return fmt.Errorf("subscribe: %w", hopeless)
		}
		if err != nil {
			if failures++; failures == 2 && ctx.Err() == nil {
				r.client.log.Warn("a topic cannot be read; waiting for it", "topic", topic, "cause", err)
			}
		} else if id != [16]byte{} && id != t.TopicID {
			return errMadeAgain
		} else {
			id, failures = t.TopicID, 0
		}
		if !wait.For(ctx, time.Second) {
			return nil
		}
	}
}

// read passes on what comes until ctx ends, or the brokers refuse it. It keeps polling while a revocation waits for a
// handler, so that the member's other partitions continue.
func (r *reader) read(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := r.poll(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) poll(ctx context.Context) error {
	polling, interrupt := context.WithCancel(ctx)
	defer interrupt()
	over := make(chan struct{})
	defer close(over)
	r.mu.Lock()
	r.mu.endPoll = func() {
		interrupt()
		<-over
	}
	r.mu.Unlock()
	fetches := r.kafka.PollFetches(polling)
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the subscription has ended
	}
	for _, e := range fetches.Errors() {
		if err := r.fetchFailed(e); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	fetches.EachTopic(func(t kgo.FetchTopic) {
		for _, p := range t.Partitions {
			if _, owned := r.mu.next[p.Partition]; owned && len(p.Records) > 0 { // it may have been revoked since the poll
				r.warnOfRemoved(t.Topic, &p)
				r.lane(t.TopicID, p.Partition).put(p.Records)
			}
		}
	})
	return nil
}

// fetchFailed logs an error of a poll, or returns it if it ends the subscription.
func (r *reader) fetchFailed(e kgo.FetchError) error {
	refusal, refused := errors.AsType[*kerr.Error](e.Err)
	switch {
	case e.Topic == "" && errors.Is(e.Err, context.Canceled): // by endPoll
	case droppedFromGroup(e.Err):
		r.client.log.Warn("this member was removed from its group; rejoining", "group", r.o.Group, "cause", e.Err)
	case refusal == kerr.InconsistentGroupProtocol:
		return fmt.Errorf("read as consumer group %s: its members use assignors that this client lacks (match them with kgo.Balancers in Config.Options), "+
			"or a queue or another kind of group has that name (choose another with Options.Group): %w", r.o.Group, e.Err)
	case refused && !refusal.Retriable && !r.client.rotation.awaits(e.Err):
		return fmt.Errorf("read as consumer group %s: %w", r.o.Group, withRight(e.Err, "read", e.Topic, r.o.Group))
	case errors.As(e.Err, new(*kgo.ErrGroupSession)):
		r.client.log.Warn(groupUnreached, "group", r.o.Group, "cause", e.Err)
	default:
		r.client.log.Warn("a partition cannot be read now", "topic", e.Topic, "partition", e.Partition, "cause", e.Err)
	}
	return nil
}

// droppedFromGroup reports whether the coordinator has missed a member, for example during a break of the
// network. Such errors are not retriable, but franz-go joins the group again.
func droppedFromGroup(err error) bool {
	return errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) ||
		errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.FencedMemberEpoch)
}

// lane returns the lane of a partition. The caller holds mu.
func (r *reader) lane(topicID [16]byte, number int32) *lane {
	l := r.mu.lanes[number]
	if l == nil {
		l = &lane{reader: r, number: number, over: make(chan struct{}), more: make(chan struct{}, 1)}
		l.logSource = logSource{client: r.client, groupName: r.o.Group, idOfTopic: topicID}
		l.ctx, l.cancel = context.WithCancel(r.reading)
		r.mu.lanes[number] = l
		r.mu.topicID = topicID
		r.laneCount.Store(int32(len(r.mu.lanes)))
		go l.run()
	}
	return l
}

func (r *reader) partitionsWithLanes() []int32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.mu.lanes))
}

// revoked is called before other members get partitions. franz-go does not join the group again until it returns.
func (r *reader) revoked(ctx context.Context, _ *kgo.Client, partitions map[string][]int32) {
	r.membership.enter(stateRevoking)
	revoking, done := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { r.leaveIfOverdue(revoking) })
	r.handOver(ctx, partitions[r.topic])
	done()
	watching.Wait()
	r.membership.enter(stateActive)
}

// lost is called with all partitions if other members may have them already.
func (r *reader) lost(ctx context.Context, _ *kgo.Client, partitions map[string][]int32) {
	r.membership.enter(stateOutside)
	r.handOver(ctx, partitions[r.topic])
}

// handOver ends the lanes of some partitions, and commits what has been done.
func (r *reader) handOver(ctx context.Context, numbers []int32) {
	r.end(numbers)
	if r.leaving.Load() {
		return
	}
	if err := r.kafka.CommitMarkedOffsets(ctx); err != nil && ctx.Err() == nil {
		r.client.log.Warn("offsets were not committed, so handled messages will be redelivered", "group", r.o.Group, "cause", err)
	}
}

// end ends the lanes of some partitions, and waits for their handlers. A shutdown and a revocation may both wait for
// the same lane.
func (r *reader) end(numbers []int32) {
	var ending []*lane
	r.mu.Lock()
	for _, n := range numbers {
		delete(r.mu.next, n)
		if l := r.mu.lanes[n]; l != nil {
			l.cancel()
			ending = append(ending, l)
		}
	}
	r.mu.Unlock()
	for _, l := range ending {
		<-l.over
	}
	r.mu.Lock()
	for _, n := range numbers {
		delete(r.mu.lanes, n)
	}
	r.laneCount.Store(int32(len(r.mu.lanes)))
	r.mu.Unlock()
	// A pause outlasts the assignment, and the partition may come back.
	r.kafka.ResumeFetchPartitions(map[string][]int32{r.topic: numbers})
}
