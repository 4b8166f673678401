package broker

import (
	"math"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/log"
)

// unwatchedPause is how long a connection is left alone if its fetch may not watch its
// partitions. Otherwise idle clients would ask again at once.
const unwatchedPause = 100 * time.Millisecond

// fetchWait is a fetch that waits for data. It consists of watches on its partitions and a
// timer, without a goroutine. It is used only once, because a partition may still call it
// after the watch was removed.
type fetchWait struct {
	conn  *conn
	call  *call
	timer *time.Timer
	state atomic.Int32
	need  atomic.Int64 // bytes that are still missing

	committed bool // only records of committed transactions count
}

// ReadsCommitted says which records count (partition.StableWaiter).
func (w *fetchWait) ReadsCommitted() bool { return w.committed }

// States of a fetchWait.
const (
	waitArming int32 = iota // its watches are being set
	waitEarly               // it was woken while they were being set
	waitArmed               // waiting
	waitWoken               // it is about to be answered
)

// await makes the fetch wait until enough is committed, something goes wrong, or its time
// is over. If the waiting fetches already watch as many partitions as allowed, it returns
// false and the fetch does not wait.
func (f *fetchCall) await(c *conn, k *call) bool {
	if most := int64(f.srv.cfg.MaxWaitingPartitions); f.srv.watched.Add(int64(len(f.items))) > most {
		f.srv.watched.Add(-int64(len(f.items)))
		return false
	}
	f.watching = len(f.items)
	f.srv.metrics.waiting.Inc()
	// It may wait for long, and others need the bytes that it was granted.
	f.srv.release(&k.granted)
	w := &fetchWait{conn: c, call: k, committed: f.committed()}
	w.need.Store(int64(f.request.MinBytes) - int64(f.bytes))
	f.wait = w
	f.slim()
	for i := range f.items {
		it := &f.items[i]
		d := it.download()
		if d == nil {
			it.replica.Watch(w, f.end(&it.result))
			continue
		}
		it.replica.Watch(w, math.MaxInt64) // new records do not help it
		if d.Ended() {
			w.wake()
		}
	}
	w.timer = time.AfterFunc(f.maxWait(), w.timeUp)
	c.mu.Lock()
	k.wait = w
	c.mu.Unlock()
	if !w.state.CompareAndSwap(waitArming, waitArmed) {
		w.state.Store(waitWoken)
		c.complete(k, byReader)
	}
	return true
}

// slim frees what a waiting fetch does not need: the records that it has read, the
// request's bytes, and what was decoded from them.
func (f *fetchCall) slim() {
	for i := range f.items {
		f.items[i].result.Records.Release()
		f.items[i].result.Records = log.Range{}
	}
	f.request.Topics, f.request.ForgottenTopics, f.request.ClusterID = nil, nil, nil
	f.request.Rack = strings.Clone(f.request.Rack) // it was part of the frame
	f.frame.Free()
	f.frame = nil
}

// disarm removes the fetch's watches from its partitions.
func (f *fetchCall) disarm() {
	if f.wait == nil {
		return
	}
	f.wait.timer.Stop()
	for i := range f.items {
		f.items[i].replica.Unwatch(f.wait)
	}
	f.wait = nil
	f.srv.metrics.waiting.Dec()
}

// Advanced is called with the number of committed bytes (partition.Waiter). It is 0 if
// something else has changed that the client should know.
func (w *fetchWait) Advanced(bytes int) {
	if w.need.Add(-int64(bytes)) <= 0 || bytes == 0 {
		w.wakeBy(byCallback)
	}
}

func (w *fetchWait) timeUp() { w.wakeBy(byWorker) }

// wake answers the fetch with what there is.
func (w *fetchWait) wake() { w.wakeBy(byCallback) }

// wakeBy completes the call, but only once.
func (w *fetchWait) wakeBy(by completer) {
	if w.state.CompareAndSwap(waitArming, waitEarly) {
		return
	}
	if w.state.CompareAndSwap(waitArmed, waitWoken) {
		w.conn.complete(w.call, by)
	}
}

// blockingFetch returns the first request in line if it is a waiting fetch, and answers to
// later requests are ready. It must then be answered with what there is. Otherwise these
// answers, and the memory that they use, would wait as long as the fetch. The caller holds
// mu, and must release it before it wakes the fetch.
func (c *conn) blockingFetch() pendingFetch {
	if c.mu.first == nil || c.mu.done == 0 {
		return nil
	}
	return c.mu.first.wait
}

// wakeFetches answers all waiting fetches of the connection.
func (c *conn) wakeFetches() {
	c.mu.Lock()
	var waits []pendingFetch
	for k := c.mu.first; k != nil; k = k.next {
		if k.wait != nil {
			waits = append(waits, k.wait)
		}
	}
	c.mu.Unlock()
	for _, w := range waits {
		w.wake()
	}
}
