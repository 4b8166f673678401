package sqs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	reportEvery = time.Second
	// moveRetries is for how long a task tries again after errors that may pass.
	moveRetries = time.Minute
	// moveLock is for how long the messages of a task that has died stay hidden.
	moveLock = silentFor
)

// mover runs a move task with the rights of the caller who started it. It deletes a message only when the
// copy is stored, so a failure may leave a message in both queues, and never in none.
type mover struct {
	*Gateway
	home   aws.HomeRegion
	caller queueapi.Caller
	source *Queue
	task   task
}

func (g *Gateway) startMover(m *mover) {
	g.movers.Lock()
	defer g.movers.Unlock()
	if g.movers.open.Err() == nil { // otherwise the task stays silent, and so fails
		g.movers.running.Go(func() { m.run(g.movers.open) })
	}
}

// stopMovers makes the tasks fail. Each has a second to say so.
func (g *Gateway) stopMovers(context.Context) {
	g.movers.Lock()
	g.movers.close()
	g.movers.Unlock()
	g.movers.running.Wait()
}

// The texts of these errors are values of FailureReason.
var (
	errNoSource    = errors.New("CouldNotDetermineMessageSource")
	errUnavailable = errors.New("MessagesNotAvailable")
)

func (m *mover) run(ctx context.Context) {
	err := m.moveAll(ctx)
	switch m.task.Status = failed; {
	case err == nil:
		m.task.Status = completed
	case ctx.Err() != nil:
		m.task.Reason = reasonNodeStopped
	case errors.Is(err, errNoSource), errors.Is(err, errUnavailable):
		m.task.Reason = err.Error()
	default:
		m.task.Reason = errorKinds.ErrorOf(err).Code
	}
	if err != nil {
		m.log.Warn("a move task of SQS has failed; start it again for the other messages", "queue", m.source.Name, "moved", m.task.Moved, "error", err)
	}
	for ctx.Err() == nil && m.within(m.task.Reported, silentFor) {
		if m.report(ctx) == nil {
			return
		}
		wait.For(ctx, reportEvery)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = m.report(last) // otherwise its silence tells
}

// report writes the task's progress and status. It returns nil if there is nothing to write to any more.
func (m *mover) report(ctx context.Context) error {
	now := m.queues.Now().UnixMilli()
	err := m.change(ctx, m.caller, nil, m.source, movesKey, func(value string) (any, error) {
		tasks := m.parseTasks(value)
		if len(tasks) == 0 || tasks[0].ID != m.task.ID {
			return nil, errNoTask
		}
		t := &tasks[0]
		switch t.Moved, t.Reported = m.task.Moved, now; {
		case m.task.Status == running:
		case t.Status == running:
			t.Status, t.Reason = m.task.Status, m.task.Reason
		case t.Status == cancelling:
			t.Status = cancelled
		}
		return tasks, nil
	})
	if err == nil || errors.Is(err, errNoTask) || kindOf(err) == queueapi.NotFound {
		m.task.Reported, err = now, nil
	}
	return err
}

// wanted reports whether the task is still to run.
func (m *mover) wanted() bool {
	tasks := m.tasksOf(m.source)
	return len(tasks) > 0 && tasks[0].ID == m.task.ID && tasks[0].Status == running
}

// moveAll moves as many messages as there were at the start. So one that fails again is not moved twice.
func (m *mover) moveAll(ctx context.Context) error {
	for worked := time.Now(); m.task.Moved < m.task.ToMove && m.wanted(); {
		began, before := time.Now(), m.task.Moved
		most := min(m.task.ToMove-before, queueapi.MaxBatch)
		if m.task.Rate > 0 {
			most = min(most, int64(m.task.Rate+9)/10)
		}
		pause := time.Duration(0)
		err := m.moveSome(ctx, int(most))
		if err == nil && m.task.Moved == before {
			err = m.checkEmpty(ctx)
		}
		switch {
		case err == nil && m.task.Moved == before:
			return nil
		case err == nil:
			if worked = time.Now(); m.task.Rate > 0 {
				pause = time.Duration(m.task.Moved-before)*time.Second/time.Duration(m.task.Rate) - time.Since(began)
			}
		case time.Since(worked) < moveRetries && mayPass(err):
			pause = time.Second
		default:
			return err
		}
		if m.task.Moved < m.task.ToMove && !m.within(m.task.Reported, reportEvery) {
			_ = m.report(ctx) // if that keeps failing, the task counts as failed, and is not wanted
		}
		if m.task.Moved < m.task.ToMove && !wait.For(ctx, max(pause, 0)) {
			return ctx.Err()
		}
	}
	return nil
}

func mayPass(err error) bool {
	return errors.Is(err, errUnavailable) || slices.Contains([]queueapi.Kind{queueapi.Unavailable, queueapi.Throttled, queueapi.Full}, kindOf(err))
}

// checkEmpty returns an error if messages wait that a take does not get: the queue is paused, or they are
// behind a message of their group that is in flight.
func (m *mover) checkEmpty(ctx context.Context) error {
	counts, err := m.queues.Count(ctx, m.caller, m.source.Queue)
	if err == nil && counts.Ready+counts.Blocked > 0 {
		return errUnavailable
	}
	return err
}

// moveSome moves the next messages, if there are any.
func (m *mover) moveSome(ctx context.Context, most int) error {
	take := queueapi.Take{Max: most, Wait: time.Second, Visibility: moveLock, SameKey: m.source.FIFO}
	jobs, err := m.queues.Take(ctx, m.caller, m.source.Queue, take)
	if err != nil {
		return err
	}
	jobs, room, err := m.queues.RoomForJobs(ctx, m.caller, m.source.Queue, take, jobs)
	defer room.Release()
	for len(jobs) > 0 && err == nil {
		n, to := 1, m.destination(&jobs[0])
		for n < len(jobs) && m.destination(&jobs[n]) == to {
			n++
		}
		err, jobs = m.moveTo(ctx, to, jobs[:n]), jobs[n:]
	}
	m.queues.GiveBack(ctx, m.source.Queue, jobs)
	return err
}

// destination returns the name of the queue that a job goes to, or "".
func (m *mover) destination(j *queueapi.Job) string {
	if name, ok := nameIn(m.home, m.task.Destination); ok {
		return name
	}
	// Whoever may write to the dead-letter queue can set these headers. So they must name one of the queues
	// that sourcesOf lists. With the topic of another group, the copy would reach all readers of that topic.
	source := m.source.read(j).letter.Queue
	if source.Topic == source.Group && m.source.isDeadLetterQueueOf(m.queues.Definitions().Queue(source)) {
		return m.nameOf(source)
	}
	return ""
}

// moveTo copies jobs to a queue, and deletes them. It gives back those that it cannot copy.
func (m *mover) moveTo(ctx context.Context, name string, jobs []queueapi.Job) error {
	results, err := m.copyTo(ctx, name, jobs)
	var copied []string
	var left []queueapi.Job
	for i := range jobs {
		if i < len(results) && results[i].Err == nil {
			copied = append(copied, jobs[i].Receipt)
			continue
		}
		if left = append(left, jobs[i]); i < len(results) {
			err = cmp.Or(err, results[i].Err)
		}
	}
	m.queues.GiveBack(ctx, m.source.Queue, left)
	if len(copied) == 0 {
		return err
	}
	m.task.Moved += int64(len(copied))
	errs, notDeleted := m.queues.Settle(ctx, m.caller, m.source.Queue, copied, queueapi.Outcome{Verdict: queueapi.Ack, Exact: true, Late: true})
	errs = slices.DeleteFunc(errs, func(err error) bool { return kindOf(err) == queueapi.Finished })
	return cmp.Or(err, notDeleted, cmp.Or(errs...))
}

// fitting returns the first jobs, as many as a queue takes without dropping its oldest ones.
func (m *mover) fitting(ctx context.Context, to *Queue, taken []queueapi.Job) ([]queueapi.Job, error) {
	if !to.rules.DropOldest {
		return taken, nil
	}
	sizes := make([]int, len(taken))
	for i := range taken {
		sizes[i] = len(taken[i].Value)
	}
	n, err := jobs.Fitting(ctx, m.queues.Cluster(ctx, queueapi.Itself(m.caller.Listener)), to.Queue, sizes)
	if err == nil && n == 0 {
		err = &queueapi.Error{Kind: queueapi.Full, Text: "queue " + to.Name + " is full, and would drop a waiting message"}
	}
	return taken[:n], err
}

// copyTo may copy only the first jobs.
func (m *mover) copyTo(ctx context.Context, name string, taken []queueapi.Job) ([]queueapi.Published, error) {
	if name == "" {
		return nil, errNoSource
	}
	to, err := m.Find(ctx, name)
	if err != nil {
		return nil, err
	}
	if taken, err = m.fitting(ctx, to, taken); err != nil {
		return nil, err
	}
	copies := make([]queueapi.Message, len(taken))
	for i := range taken {
		j := &taken[i]
		copies[i] = queueapi.Message{Key: j.Key, Value: j.Value, Headers: slices.DeleteFunc(slices.Clone(j.Headers), func(h queueapi.Header) bool {
			name := string(h.Key)
			return name == headerID || name == headerSender || name == queuewire.HeaderID || !jobs.IsOwnHeader(name)
		})}
		copies[i].Headers = appendSender(copies[i].Headers, m.caller)
		if to.rules.ReplaceMillis > 0 { // an old message must not replace a newer one
			copies[i].Headers = append(copies[i].Headers, queueapi.Header{Key: []byte(queuewire.HeaderOrigin), Value: []byte("moved")})
		}
		if to.rules.DedupMillis > 0 { // the old id may still be taken, and this one makes a second copy harmless
			copies[i].ID = []byte(derivedID(m.source.place(j.Partition, j.Offset, j.Timestamp), nil))
		} else {
			copies[i].Headers = append(copies[i].Headers, newIDHeader())
		}
	}
	results, err := m.queues.PublishTo(ctx, m.caller, to.Entry, copies)
	return results, cmp.Or(err, m.restoreHistories(ctx, to, taken, results))
}

// restoreHistories gives the copies of dead letters the histories that these have carried.
func (m *mover) restoreHistories(ctx context.Context, to *Queue, taken []queueapi.Job, copies []queueapi.Published) error {
	histories := jobs.Histories{}
	for i, c := range copies {
		if c.Err == nil {
			histories.Add(c.Partition, c.Offset, taken[i].History)
		}
	}
	return histories.Restore(ctx, m.queues.Cluster(ctx, m.caller), to.Queue)
}
