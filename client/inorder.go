package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
// one partition to the handler. The messages that it reports as failed are retried one at a time, in order, before the
// partition's next batch.
func (c *Client) SubscribeBatchInOrder(ctx context.Context, topic string, handler BatchHandler, options Options) error {
	o, err := options.forBatches(topic)
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	// The handler gets its own slice, because it may sort the batch.
	return c.subscribeInOrder(ctx, topic, &o, func(ctx context.Context, batch []*Message) { c.handleBatch(ctx, slices.Clone(batch), handler, &o) })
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
		o.Backoff = growing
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
	r := &reader{client: c, handler: handler, o: o, start: start, running: running, stop: stop, slots: make(chan struct{}, o.Concurrency)}
	r.letters = make(chan struct{}, 1)
	r.membership.began = time.Now()
	r.mu.lanes = map[int32]*lane{}
	r.mu.next = map[int32]int64{}
	r.mu.Lock() // the client may call assigned at once
	r.kafka, err = c.connect(r.kafkaOptions(topic)...)
	r.mu.Unlock()
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", topic, err)
	}
	defer r.kafka.Close()
	watched := make(chan error, 1)
	go func() {
		defer stop()
		watched <- r.watchTopic(reading, topic)
	}()
	err = r.read(reading)
	stop()
	err = cmp.Or(<-watched, err)
	if o.Grace > 0 {
		defer time.AfterFunc(o.Grace, stopHandlers).Stop()
	}
	r.end(nil)
	if failure := r.failure.Load(); failure != nil {
		err = *failure
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWithin)
	defer cancel()
	if failed := r.kafka.CommitMarkedOffsets(last); failed != nil && err == nil {
		err = fmt.Errorf("commit the offsets of %s: %w", topic, c.dials.explain(failed))
	}
	_ = r.kafka.LeaveGroupContext(last) // without it the group finds out by its time-out
	return err
}

func (r *reader) kafkaOptions(topic string) []kgo.Opt {
	options := []kgo.Opt{
		kgo.ConsumerGroup(r.o.Group),
		kgo.ConsumeTopics(topic),
		kgo.AutoCommitMarks(),
		kgo.AutoCommitInterval(time.Second),
		kgo.KeepControlRecords(), // so that the group commits past the last transaction marker, and has no lag
		kgo.MetadataMaxAge(lookEvery),
		kgo.RetryBackoffFn(toCoordinator.Pause),
		kgo.AdjustFetchOffsetsFn(r.assigned),
		kgo.OnPartitionsRevoked(r.revoked),
		kgo.OnPartitionsLost(r.lost),
		kgo.WithHooks(&r.client.dials, &r.membership),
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
	handler laneHandler
	o       *Options
	start   map[int32]int64       // where partitions without a committed offset begin; if missing, at the oldest message
	letters chan struct{}         // full while a dead letter is written, so that an error is about that record
	running context.Context       // of the handlers
	stop    context.CancelFunc    // ends the subscription
	failure atomic.Pointer[error] // why a lane has ended the subscription
	slots   chan struct{}         // one is taken while a handler runs

	laneCount  atomic.Int32
	membership membership

	mu struct {
		sync.Mutex
		lanes map[int32]*lane
		next  map[int32]int64 // the partitions of this member, and the offsets that they should continue with; negative: any
		// endPoll interrupts the running poll, and waits until its records are in their lanes. It is nil before the first poll.
		endPoll func()
	}
}

// streamFetchWait is how long a fetch waits for records. A partition that was paused is not read until that fetch returns.
const streamFetchWait = 500 * time.Millisecond

// lookEvery is how often members look whether the topic has more partitions.
const lookEvery = 10 * time.Second

// watchTopic returns why the topic cannot be read, or nil when ctx ends.
func (r *reader) watchTopic(ctx context.Context, topic string) error {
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
				r.lane(t.Topic, t.TopicID, p.Partition).put(p.Records)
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
func (r *reader) lane(topic string, id [16]byte, number int32) *lane {
	l := r.mu.lanes[number]
	if l == nil {
		l = &lane{reader: r, topic: topic, number: number, over: make(chan struct{}), more: make(chan struct{}, 1)}
		l.logSource = logSource{client: r.client, groupName: r.o.Group, idOfTopic: id}
		l.ctx, l.cancel = context.WithCancel(context.Background())
		l.handling, l.lose = context.WithCancelCause(r.running)
		r.mu.lanes[number] = l
		r.laneCount.Store(int32(len(r.mu.lanes)))
		go l.run()
	}
	return l
}

// revoked ends the lanes of partitions that others get, and commits what they have done.
func (r *reader) revoked(ctx context.Context, kafka *kgo.Client, lost map[string][]int32) {
	timeout, _ := kafka.OptValue(kgo.RebalanceTimeout).(time.Duration)
	done := r.membership.revoking(timeout)
	for _, numbers := range lost {
		r.end(numbers)
	}
	done()
	if err := kafka.CommitMarkedOffsets(ctx); err != nil && ctx.Err() == nil {
		r.client.log.Warn("offsets were not committed, so handled messages will be redelivered", "group", r.o.Group, "cause", err)
	}
}

// lost is revoked for partitions that others may have already. It tells their handlers.
func (r *reader) lost(ctx context.Context, kafka *kgo.Client, lost map[string][]int32) {
	r.mu.Lock()
	for n, l := range r.mu.lanes {
		if slices.Contains(lost[l.topic], n) {
			l.cancel()
			l.lose(ErrLost)
		}
	}
	r.mu.Unlock()
	r.revoked(ctx, kafka, lost)
}

// end ends some lanes, or all of them, and waits for their handlers.
func (r *reader) end(numbers []int32) {
	r.mu.Lock()
	for _, n := range numbers {
		delete(r.mu.next, n)
	}
	var all []*lane
	for n, l := range r.mu.lanes {
		if numbers == nil || slices.Contains(numbers, n) {
			all = append(all, l)
			delete(r.mu.lanes, n)
			l.cancel()
		}
	}
	r.laneCount.Store(int32(len(r.mu.lanes)))
	r.mu.Unlock()
	for _, l := range all {
		<-l.over
		l.lose(nil)
		// A pause outlasts the assignment, and the partition may come back.
		r.kafka.ResumeFetchPartitions(map[string][]int32{l.topic: {l.number}})
	}
}
