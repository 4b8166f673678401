package worker

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
)

const (
	// checkEvery is how often to look whether a queue is empty.
	checkEvery = 250 * time.Millisecond
	// emptyChecks is how often in a row it has to be found empty, because a job may be on its way.
	emptyChecks = 2
	// emptyChecksBlind is the same for brokers that do not report how many jobs are ready. They get
	// the time to deliver one.
	emptyChecksBlind = 8
	// soonRetry is how long ExitWhenEmpty waits for a job that has failed here. With the default backoff a job
	// waits 8 seconds at most, so it has all of its deliveries.
	soonRetry = 10 * time.Second
)

// awaitEmpty returns when no job is ready, running here, or soon tried again.
func (w *worker) awaitEmpty(ctx context.Context) error {
	ticker := time.NewTicker(checkEvery)
	defer ticker.Stop()
	for checks, taken := 0, int64(0); ; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		if n := w.taken.Load(); n != taken || w.running.Load()+w.unanswered.Load() > 0 {
			checks, taken = 0, n
			continue
		}
		empty, told, err := w.empty(ctx)
		if empty && told {
			var soon bool
			soon, err = w.retriesSoon(ctx)
			empty = !soon
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case !empty, w.held.Any():
			checks = 0
			continue
		}
		if checks++; checks == emptyChecksBlind || told && checks == emptyChecks {
			return nil
		}
	}
}

// empty reports whether no job is ready, as far as the brokers tell.
func (w *worker) empty(ctx context.Context) (empty, told bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, w.admin.Timeout())
	defer cancel()
	partitions, err := admin.FindQueue(ctx, w.admin, w.Queue)
	told = true
	for _, p := range partitions {
		if p.Ready == nil {
			told = false
		} else if *p.Ready+*p.Unread > 0 {
			return false, true, nil
		}
	}
	return err == nil, told, err
}

// jobPlace is where a job is in the queue's topic.
type jobPlace struct {
	partition int32
	offset    int64
}

// retriesSoon reports whether a job that this worker has released comes again within soonRetry. It
// forgets the others.
func (w *worker) retriesSoon(ctx context.Context) (bool, error) {
	for {
		job, ok := w.someRetry()
		if !ok {
			return false, nil
		}
		asking, cancel := context.WithTimeout(ctx, w.admin.Timeout())
		at, waits, err := admin.DueAt(asking, w.admin, w.Queue, job.partition, job.offset)
		cancel()
		if err != nil || waits && time.Until(at) <= soonRetry {
			w.mu.Lock()
			w.mu.retries[job] = true
			w.mu.Unlock()
			return true, err
		}
	}
}

// someRetry takes one of the jobs that this worker has released out of their list.
func (w *worker) someRetry() (jobPlace, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for job := range w.mu.retries {
		delete(w.mu.retries, job)
		return job, true
	}
	return jobPlace{}, false
}
