package amqp

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/register"
)

// worker is what the register knows of a consumer, or of a channel that uses basic.get. The lock of its source
// guards it.
type worker struct {
	channel  *channel
	consumer *consumer // nil: it uses basic.get
	id       uint64
	since    time.Time
	asked    time.Time // of its last basic.get
	noAck    bool      // as that has said

	cancelled   bool   // by its client
	lastBurst   *burst // while its basic.cancel is carried out
	interrupted bool   // it is leaving, and has given back the message that has probably run

	held, finished int64
	busy           time.Duration // with a message, up to progress
	progress       time.Time     // when it last settled a message, or got one while it had none

	// A consumer that raises its prefetch has put so many messages aside, as Celery does with tasks for a later time.
	leastPrefetch, parked int64

	// The first message is the one that it got while it had none.
	firstTag   uint64
	firstAt    time.Time
	firsts     int64 // how many of these it has settled
	firstsHeld time.Duration
}

func newWorker(ch *channel, k *consumer) *worker {
	return &worker{channel: ch, consumer: k, id: rand.Uint64() >> 16, since: time.Now()}
}

// notePrefetch is called when a consumer's limit may have changed.
func (f *feed) notePrefetch(w *worker) {
	f.mu.Lock()
	defer f.mu.Unlock()
	prefetch, wasBusy := int64(w.consumer.limit()), w.isBusy()
	w.leastPrefetch = min(cmp.Or(w.leastPrefetch, prefetch), prefetch)
	if w.parked = min(prefetch-w.leastPrefetch, w.held); !wasBusy || !w.isBusy() {
		w.progress, w.firstTag = time.Now(), 0
	}
}

func (w *worker) isBusy() bool { return w.held > w.parked }

// begin notes that the worker has got a message.
func (w *worker) begin(now time.Time, tag uint64) {
	if w.held++; w.held == w.parked+1 {
		w.progress, w.firstAt, w.firstTag = now, now, tag
	}
}

// finish notes that it has one less.
func (w *worker) finish(now time.Time, tag uint64) {
	if tag == w.firstTag {
		w.firsts++
		w.firstsHeld += now.Sub(w.firstAt)
	}
	if w.isBusy() {
		w.busy += now.Sub(w.progress)
	}
	w.held--
	w.finished++
	w.progress, w.parked = now, min(w.parked, w.held)
}

func (w *worker) describe(now time.Time) *queueapi.Worker {
	ch, c := w.channel, w.channel.c
	d := &queueapi.Worker{
		ID: "amqp-" + strconv.FormatUint(w.id, 36), Protocol: queuewire.AMQP, User: c.caller.Principal.Name, Address: c.caller.Address.String(),
		Name: c.name, Channel: ch.id, Prefetch: 1, Since: c.g.queues.WallClock().At(w.since).UnixMilli(), Held: w.held, Finished: w.finished,
		FirstJobs: w.firsts, FirstSeconds: w.firstsHeld.Seconds(),
	}
	if d.Parked = w.parked; w.isBusy() {
		d.RunningSeconds = now.Sub(w.progress).Seconds()
	}
	d.BusySeconds = w.busy.Seconds() + d.RunningSeconds
	k := w.consumer
	if k == nil {
		d.LastSeen, d.AutoAck = c.g.queues.WallClock().At(w.asked).UnixMilli(), w.noAck
		return d
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	d.Tag, d.AutoAck, d.Exclusive = register.CleanName(k.tag), k.noAck, k.exclusive
	d.Single, d.Cancelled, d.Timeout = k.queue.Rules.SingleActive, k.ended, cmp.Or(k.timeout, c.g.timeoutOf(k.queue)).Milliseconds()
	if d.Prefetch = lowerLimit(k.prefetch, ch.shared.prefetchAll); k.noAck {
		d.Prefetch = 0
	}
	if k.queue.Exclusive || k.queue.IsStream() {
		d.Held = int64(k.unacked)
	}
	return d
}

// getter returns the worker for a basic.get of a channel. The caller holds mu.
func (f *feed) getter(ch *channel, noAck bool) *worker {
	w := f.mu.getters[ch]
	if w == nil {
		w = newWorker(ch, nil)
		f.mu.getters[ch] = w
	}
	w.asked, w.noAck = time.Now(), noAck
	return w
}

// forgetGetters removes the channels that are closed, or have not asked lately. The caller holds mu.
func (f *feed) forgetGetters(now time.Time) {
	maps.DeleteFunc(f.mu.getters, func(ch *channel, w *worker) bool {
		ch.c.mu.Lock()
		defer ch.c.mu.Unlock()
		return ch.shared.stopped || w.held == 0 && now.Sub(w.asked) > register.Lately
	})
}

// workers returns the feed's workers, with the offsets that they hold in a partition.
func (f *feed) workers(partition int32) []queueapi.Worker {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, found := time.Now(), map[*worker]*queueapi.Worker{}
	list := func(w *worker) *queueapi.Worker {
		if found[w] == nil {
			found[w] = w.describe(now)
		}
		return found[w]
	}
	for i, k := range f.mu.consumers {
		list(k.worker).Standby = f.mu.single && (i > 0 || !f.mu.claimed)
	}
	f.forgetGetters(now)
	for _, w := range f.mu.getters {
		list(w)
	}
	for place, h := range f.mu.held { // also of consumers that are cancelled
		d := list(h.by)
		if d.HeldSince = min(cmp.Or(d.HeldSince, h.since), h.since); place.Partition == partition {
			d.Offsets = append(d.Offsets, place.Offset)
		}
	}
	all := make([]queueapi.Worker, 0, len(found))
	for _, d := range found {
		all = append(all, *d)
	}
	return all
}

// workplaceOf returns the name of a queue in the register. An exclusive one or a stream has only its name for a group.
func workplaceOf(q *Queue) queueapi.Workplace {
	if q.Exclusive || q.IsStream() {
		return queueapi.Workplace{Group: string(appendName(nil, q.ID()))}
	}
	return queueapi.WorkplaceOf(q.Entry)
}

// workersHere is this gateway's part of the register (queue.Consumers).
func (g *Gateway) workersHere(q queueapi.Workplace, partition int32) (all []queueapi.Worker) {
	if q.Topic != (cluster.TopicID{}) {
		if f := g.feedAt(feedKey{q.Topic, q.Group}); f != nil {
			return f.workers(partition)
		}
		if f := g.feedAt(feedKey{topic: q.Topic}); f != nil && f.queue.Entry.Group == q.Group {
			return f.workers(partition)
		}
		return nil
	}
	name := readName(&binread.Reader{Rest: []byte(q.Group)})
	for _, r := range g.streamReaders(name) {
		all = append(all, *r.k.worker.describe(time.Now()))
	}
	if m := g.memoryQueue(name); m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, k := range m.mu.consumers {
			all = append(all, *k.worker.describe(time.Now()))
		}
	}
	return all
}

// Workers returns the workers of all protocols for each of some queues that Queues has returned. unheard are
// the nodes that may have more.
func (g *Gateway) Workers(ctx context.Context, queues []Queue) (workers [][]queueapi.Worker, unheard []int32) {
	places := make([]queueapi.Workplace, len(queues))
	for i := range queues {
		places[i] = workplaceOf(&queues[i])
	}
	roll := g.queues.Workers(ctx, places)
	for _, place := range places {
		workers = append(workers, roll.Workers[place])
	}
	return workers, roll.Unheard
}
