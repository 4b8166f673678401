// Package inflight limits how many bytes of records wait for their confirmation.
//
// If a leader stored a whole burst while its followers cannot keep up, the last requests would time out. Their clients
// would send them again, and they would be stored twice. So the rest of a burst waits before it is stored.
package inflight

import "time"

// Window counts the unconfirmed bytes of one sender. It grows with the rate at which they are confirmed, so it does not
// slow down a cluster that keeps up. The zero value is ready to use. It is not safe for concurrent use.
type Window struct {
	unconfirmed int
	// confirmed has the bytes that were confirmed in the second that began at since, and in the one before.
	confirmed [2]int
	since     time.Time
}

// Unconfirmed returns the bytes that were added and have not ended.
func (w *Window) Unconfirmed() int { return w.unconfirmed }

// IsFull reports whether more is unconfirmed than least, and than was confirmed in about the last second.
func (w *Window) IsFull(least int) bool {
	if w.unconfirmed <= least {
		return false // without reading the clock
	}
	w.advance(time.Now())
	return w.unconfirmed > max(w.confirmed[0], w.confirmed[1])
}

// Add counts a request.
func (w *Window) Add(bytes int) { w.unconfirmed += bytes }

// End removes a request that has its result.
func (w *Window) End(bytes int, confirmed bool) {
	w.unconfirmed -= bytes
	if confirmed {
		w.advance(time.Now())
		w.confirmed[0] += bytes
	}
}

func (w *Window) advance(now time.Time) {
	switch age := now.Sub(w.since); {
	case age >= 2*time.Second:
		w.confirmed = [2]int{}
		w.since = now
	case age >= time.Second:
		w.confirmed = [2]int{0, w.confirmed[0]}
		w.since = w.since.Add(time.Second)
	}
}
