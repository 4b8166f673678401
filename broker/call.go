package broker

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// call is one request, from reading until its answer is written.
type call struct {
	conn    *conn
	api     *api
	header  protocol.Header
	began   time.Time
	granted grant
	answer  answer
	produce *produceCall // the answer, if the request is a Produce
	request kmsg.Request // decoded, if it goes through the queue
	frame   *wire.Buffer // has the bytes that request refers to
	run     func(ctx context.Context, k *call) answer
	after   []func(kmsg.Response) // these see the answer before it is sent (authorize)

	shareFetch *shareFetchCall // the answer, if the request is a ShareFetch

	starved   bool // it is a fetch that gets no records, because of a quota
	mostBytes int  // of records that a fetch gets because of a quota; 0: there is none

	producedBytes int // the size of a Produce request that gets a response; 0 for other requests

	throttleMillis int32 // how long the client has to wait after the answer

	// These are guarded by the connection's mutex.
	next      *call
	queueNext *call
	done      bool
	wait      pendingFetch // set if it is a fetch that waits for data
}

// pendingFetch is a fetch that waits for data. wake answers it with what there is.
type pendingFetch interface{ wake() }

// answer is the result of a call.
type answer interface {
	// send writes the answer. It is called at most once, when all earlier requests are
	// answered. After an error the connection is closed.
	send(w *answerWriter, k *call) error
	// drop releases what the answer holds, after send or instead of it.
	drop()
}

var callPool = sync.Pool{New: func() any { return new(call) }}

// newCall makes a call. It is finished once: by the writer, or when the connection is gone.
func newCall(c *conn, a *api, h protocol.Header, granted grant) *call {
	k := callPool.Get().(*call)
	*k = call{conn: c, api: a, header: h, began: time.Now(), granted: granted}
	return k
}

// finish ends the call, whether or not it was answered.
func (k *call) finish() {
	k.conn.srv.metrics.observe(k.api, time.Since(k.began))
	srv, granted := k.conn.srv, k.granted
	if k.answer != nil {
		k.answer.drop()
	}
	if k.frame != nil {
		k.frame.Free()
	}
	*k = call{}
	srv.release(&granted)
	callPool.Put(k)
}

// push adds the call to the line of those that wait for their answers.
func (c *conn) push(k *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.last == nil {
		c.mu.first = k
	} else {
		c.mu.last.next = k
	}
	c.mu.last = k
	c.mu.calls++
	if k.producedBytes > 0 {
		c.mu.window.Add(k.producedBytes)
		c.srv.unconfirmed.Add(int64(k.producedBytes))
	}
}

// completer says who calls complete. That decides who writes the answer.
type completer int

const (
	byReader   completer = iota // the reader: it writes before it waits for more
	byCallback                  // a goroutine that must not block
	byWorker                    // a goroutine that may write itself
)

// complete marks the call as ready, and makes sure that its answer is written when its turn
// has come.
func (c *conn) complete(k *call, by completer) {
	c.mu.Lock()
	k.done = true
	k.wait = nil
	if c.mu.detached {
		c.mu.Unlock()
		k.finish()
		return
	}
	c.mu.done++
	blocking := c.blockingFetch()
	claimed := by != byReader && c.claimWriter()
	c.mu.Unlock()
	if blocking != nil {
		blocking.wake()
	}
	if !claimed {
		return
	}
	if by == byWorker {
		c.writeDone()
		return
	}
	c.srv.host.Go(c.writeDone)
}

// claimWriter makes the caller the connection's writer, if there is something to write and
// nobody writes. The caller holds mu. After true it releases mu and calls writeDone.
func (c *conn) claimWriter() bool {
	if c.mu.writing || c.mu.closed || c.mu.first == nil || !c.mu.first.done {
		return false
	}
	c.mu.writing = true
	return true
}

// writeAnswers writes answers that are ready, unless somebody is doing that.
func (c *conn) writeAnswers() {
	c.mu.Lock()
	claimed := c.claimWriter()
	c.mu.Unlock()
	if claimed {
		c.writeDone()
	}
}

// writeDone writes answers as long as the first request in line is ready.
func (c *conn) writeDone() {
	w := newAnswerWriter(c)
	c.mu.Lock()
	for !c.mu.closed {
		run, n := c.takeDone()
		if n == 0 {
			break
		}
		c.mu.Unlock()
		err := w.sendRun(run)
		c.mu.Lock()
		c.mu.calls -= n
		c.changed.Broadcast()
		if err != nil {
			c.markClosed()
			c.srv.log.Debug("answer not written", "peer", c.nc.RemoteAddr().String(), "cause", err)
		}
	}
	c.mu.writing = false
	c.changed.Broadcast()
	closed := c.mu.closed
	blocking := c.blockingFetch()
	c.mu.Unlock()
	w.free()
	if blocking != nil {
		blocking.wake()
	}
	if closed {
		_ = c.nc.Close() // this wakes the reader
	}
}

// takeDone removes the calls at the head of the line that are ready. The caller holds mu.
func (c *conn) takeDone() (run *call, n int) {
	run = c.mu.first
	var last *call
	for k := run; k != nil && k.done; k = k.next {
		last = k
		n++
		if k.producedBytes > 0 {
			c.confirmBytes(k.producedBytes, !k.produce.failed.Load())
		}
	}
	if n == 0 {
		return nil, 0
	}
	c.mu.done -= n
	c.mu.first = last.next
	last.next = nil
	if c.mu.first == nil {
		c.mu.last = nil
	}
	return run, n
}

// enqueue runs the call after those queued before it, on a goroutine of the connection.
// Requests that may block are handled one after another, because a client expects that for
// one connection.
func (c *conn) enqueue(k *call) {
	c.mu.Lock()
	if c.mu.queueLast == nil {
		c.mu.queueFirst = k
	} else {
		c.mu.queueLast.queueNext = k
	}
	c.mu.queueLast = k
	start := !c.mu.queueRuns
	c.mu.queueRuns = true
	c.mu.Unlock()
	if start {
		c.srv.host.Go(c.runQueue)
	}
}

func (c *conn) runQueue() {
	for {
		c.mu.Lock()
		for c.queueIsAhead() {
			c.changed.Wait()
		}
		k := c.mu.queueFirst
		if k == nil {
			c.mu.queueRuns = false
			c.mu.Unlock()
			return
		}
		c.mu.queueFirst = k.queueNext
		if c.mu.queueFirst == nil {
			c.mu.queueLast = nil
		}
		c.mu.Unlock()
		k.answer = k.run(c.ctx, k)
		c.complete(k, byWorker)
	}
}

// queueIsAhead reports whether queued requests must wait because an earlier answer is ready
// and not written yet. If the client does not read, or if the first request in line takes
// long, answers would pile up. The caller holds mu.
func (c *conn) queueIsAhead() bool {
	return c.mu.done > 0 && c.mu.queueFirst != nil && c.mu.queueFirst != c.mu.first && !c.mu.closed
}
