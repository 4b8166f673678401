package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	checkWatchedEvery = 500 * time.Millisecond
	// watchedPerCall keeps a call below queuewire.MaxCallBytes with the longest topic name.
	watchedPerCall = 200
	// lookUpWatchedEvery is how often a watched job is looked up anyway. Only that notices that its name now belongs
	// to another job.
	lookUpWatchedEvery = 5 * time.Minute
	// watchRefusedFor is how long waits poll after a refusal, such as that of release 0.7.
	watchRefusedFor = time.Minute
)

// jobWatches checks many jobs with one request, for the waits that have no connection of their own.
type jobWatches struct {
	mu     sync.Mutex
	queues map[queuewire.Queue]*jobWatch // each has a goroutine until it is removed
}

// jobWatch has the waits for the jobs of one queue. jobWatches.mu guards it.
type jobWatch struct {
	waits   map[chan struct{}]queuewire.JobName // a channel is closed when its job is worth a lookup
	refused bool
}

// untilWorthALookup returns when a job may have ended, or when ctx ends.
func (w *jobWatches) untilWorthALookup(ctx context.Context, c *Client, name queuewire.JobName, group string) {
	queue := queuewire.Queue{Topic: name.Topic, Group: group}
	woken := make(chan struct{})
	w.mu.Lock()
	watch := w.queues[queue]
	if watch == nil {
		watch = &jobWatch{waits: map[chan struct{}]queuewire.JobName{}}
		if w.queues == nil {
			w.queues = map[queuewire.Queue]*jobWatch{}
		}
		w.queues[queue] = watch
		go w.checkWhileNeeded(c, queue, watch)
	}
	if watch.refused {
		w.mu.Unlock()
		return
	}
	watch.waits[woken] = name
	w.mu.Unlock()

	select {
	case <-woken:
	case <-ctx.Done():
	case <-time.After(lookUpWatchedEvery):
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(watch.waits, woken)
}

// checkWhileNeeded ends when nobody waits, or when the client is closed.
func (w *jobWatches) checkWhileNeeded(c *Client, queue queuewire.Queue, watch *jobWatch) {
	ctx := c.producer.Context()
	for pause := checkWatchedEvery; ; {
		wait.For(ctx, pause)
		w.mu.Lock()
		names := slices.Collect(maps.Values(watch.waits))
		if len(names) == 0 {
			delete(w.queues, queue)
			w.mu.Unlock()
			return
		}
		w.mu.Unlock()
		for part := range slices.Chunk(names, watchedPerCall) {
			if !w.check(ctx, c, watch, &queuewire.EndedJobs{Topic: queue.Topic, Group: queue.Group, Jobs: part}) {
				pause = watchRefusedFor
				break
			}
		}
	}
}

// check wakes the waits of the jobs that may have ended. After a refusal it wakes all and returns false, and each
// lookup then reports the error if it applies. An outage wakes nobody, because so many lookups would slow the recovery.
func (w *jobWatches) check(ctx context.Context, c *Client, watch *jobWatch, jobs *queuewire.EndedJobs) bool {
	a, err := c.callOver(ctx, c.producer, queuewire.Call{Ended: jobs}, queuewire.NoJobCalls)
	if err != nil && ctx.Err() == nil && queuewire.IsOutage(err) {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	watch.refused = err != nil
	for woken, name := range watch.waits {
		if watch.refused || slices.Contains(a.Ended, name) {
			close(woken)
			delete(watch.waits, woken)
		}
	}
	return !watch.refused
}
