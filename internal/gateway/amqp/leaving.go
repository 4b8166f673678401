package amqp

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// AMQP cannot say whether a client has begun the messages that it gives back. If each deploy used up a delivery of
// all that a worker has prefetched, a few deploys would make dead letters of them. So the deliveries of a consumer
// that leaves in an orderly way count as interruptions, which have a far higher limit. Clients leave in three ways:
//
//   - they close the channel or the connection, or this node closes it without their fault;
//   - they reject what they have prefetched, and then cancel the consumer (pika);
//   - they cancel the consumer, and then requeue what they have prefetched (aio-pika).

const (
	// cancelWithin is how long a rejected message waits for a basic.cancel that would show why it was rejected.
	// Each further message of the burst adds as much, up to longestGap: a client that rejects thousands is slow.
	cancelWithin = 100 * time.Millisecond
	longestGap   = time.Second
	// longestBurst is how long the first one waits in all. Its lease is not extended meanwhile.
	longestBurst = queueapi.HoldFor / 2
)

// burst is the messages that a consumer has just requeued with basic.reject, one after the other.
type burst struct {
	places     []queueapi.Place
	lastTag    uint64 // of the channel at the first one. A client that is about to cancel rejects no later delivery
	began, due time.Time
}

// isOrderly reports whether a connection that ends for this reason was not ended by a fault of its client.
func isOrderly(why error) bool {
	return why == errClosed || why != errGone && asError(why).Code == ConnectionForced
}

// countsInterruptions reports whether the queue tells interruptions from failures. One with x-delivery-limit
// does not, because RabbitMQ counts each requeue.
func (f *feed) countsInterruptions() bool {
	defs := f.g.queues.Definitions()
	known := f.counting.Load()
	if known == nil || known.defs != defs {
		counts := f.g.latest(f.queue).Rules.DeliveryLimit < 0 && f.g.queues.Config(f.queue.Entry.Key()).DeliveryCountLimit > 0
		known = &counting{defs, counts}
		f.counting.Store(known)
	}
	return known.interruptions
}

// counting keeps the result of countsInterruptions for one version of the metadata, because a queue's
// configs take too long to work out for each requeue.
type counting struct {
	defs          queueapi.Definitions
	interruptions bool
}

// requeue settles a message that goes back to a queue which counts interruptions. It is called by the reader
// of the worker's channel, before worker.finish. The caller holds mu.
func (f *feed) requeue(w *worker, d delivery, now time.Time) {
	ch := w.channel
	leaving := ch.leaving || w.cancelled && ch.isRequeuing()
	switch {
	case leaving && !w.interrupted && w.isBusy(): // its oldest message
		w.interrupted = true
		f.toSettle(d.place, queueapi.Interrupt)
	case leaving:
		f.toSettle(d.place, queueapi.HandBack)
	case ch.c.method == frame.BasicReject && w.consumer != nil && ch.isRequeuing():
		f.addToBurst(w, d, now)
	default:
		f.toSettle(d.place, f.countedRequeue(ch))
	}
}

// countedRequeue returns the verdict for a message that goes back and counts as an attempt. It tells the job's history
// whether the client has requeued it, has left, or was lost.
func (f *feed) countedRequeue(ch *channel) queueapi.Verdict {
	switch {
	case !f.g.queues.RecordsAttempts():
		return queueapi.Release
	case ch.leaving:
		return queueapi.WorkerLeft
	case !ch.isRequeuing():
		return queueapi.WorkerLost
	}
	return queueapi.Release
}

// isRequeuing reports whether the client itself gives messages back, and not the end of its channel.
func (ch *channel) isRequeuing() bool {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	return !ch.shared.stopped
}

// addToBurst keeps a rejected message until it is known why it was rejected. The caller holds mu.
func (f *feed) addToBurst(w *worker, d delivery, now time.Time) {
	if b := f.mu.bursts[w]; b != nil && d.tag > b.lastTag {
		f.failBurst(w)
	}
	b := f.mu.bursts[w]
	if b == nil {
		b = &burst{began: now, lastTag: w.channel.lastTag()}
		f.mu.bursts[w] = b
	}
	b.places = append(b.places, d.place)
	gap := min(cancelWithin*time.Duration(len(b.places)), longestGap)
	b.due = earliest(now.Add(gap), b.began.Add(longestBurst))
}

func (ch *channel) lastTag() uint64 {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	return ch.shared.lastTag
}

// failBurst settles a worker's burst, if it has one, as failed deliveries. The caller holds mu.
func (f *feed) failBurst(w *worker) {
	b := f.mu.bursts[w]
	if b == nil {
		return
	}
	delete(f.mu.bursts, w)
	for _, place := range b.places {
		f.toSettle(place, queueapi.Release)
	}
	f.wake()
}

// failDueBursts ends the bursts that no basic.cancel has followed. It returns when the next one is due, or zero.
// The caller holds mu.
func (f *feed) failDueBursts(now time.Time) (next time.Time) {
	for w, b := range f.mu.bursts {
		if now.Before(b.due) {
			next = earliest(next, b.due)
		} else {
			f.failBurst(w)
		}
	}
	return next
}

// failBurstsOf ends the bursts of a channel that goes on with something else than basic.cancel.
func (f *feed) failBurstsOf(ch *channel) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for w := range f.mu.bursts {
		if w.channel == ch {
			f.failBurst(w)
		}
	}
}

// beforeCancel takes the burst of the consumer that a basic.cancel names out of its feed. It must not count as
// failed when the channel's settlements are stored, nor go back while the consumer could get it again.
func (ch *channel) beforeCancel(a frame.Args) {
	tag := a.Short()
	ch.c.mu.Lock()
	k := ch.shared.consumers[tag]
	ch.c.mu.Unlock()
	k.withFeed(func(f *feed, w *worker) {
		w.lastBurst = f.mu.bursts[w]
		delete(f.mu.bursts, w)
	})
}

// handBack notes that a client has cancelled a consumer, and settles its last burst.
func (f *feed) handBack(w *worker) {
	w.cancelled = true
	if w.lastBurst == nil {
		return
	}
	verdict := queueapi.Interrupt
	for _, place := range w.lastBurst.places {
		f.toSettle(place, verdict)
		verdict = queueapi.HandBack
	}
	w.lastBurst = nil
}

// withFeed calls use with the consumer's locked feed, if it has one. k may be nil.
func (k *consumer) withFeed(use func(*feed, *worker)) {
	if k == nil {
		return
	}
	if f, stored := k.source.(*feed); stored {
		f.mu.Lock()
		defer f.mu.Unlock()
		use(f, k.worker)
	}
}
