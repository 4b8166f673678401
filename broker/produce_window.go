package broker

import "time"

// A producer such as librdkafka writes all that it has, and sends a request again if its response is late. If a leader
// stored a whole burst while its followers cannot keep up, the last requests would time out, and be stored twice. So a
// connection is not read while too much of it waits for a response. The rest then waits in the client, which has not
// started its request timeout.

// leastWindowBytes is how much of a connection may always be unconfirmed.
const leastWindowBytes = 2 << 20

// produceWindow counts the bytes of a connection's Produce requests. The connection's mutex guards it.
type produceWindow struct {
	unconfirmed int
	// confirmed has the bytes that were confirmed in the second that began at since, and in the one before.
	confirmed [2]int
	since     time.Time
}

// isFull reports whether more is unconfirmed than was confirmed in about the last second.
func (w *produceWindow) isFull() bool {
	if w.unconfirmed <= leastWindowBytes {
		return false // without reading the clock
	}
	w.advance(time.Now())
	return w.unconfirmed > max(w.confirmed[0], w.confirmed[1])
}

func (w *produceWindow) advance(now time.Time) {
	switch age := now.Sub(w.since); {
	case age >= 2*time.Second:
		w.confirmed = [2]int{}
		w.since = now
	case age >= time.Second:
		w.confirmed = [2]int{0, w.confirmed[0]}
		w.since = w.since.Add(time.Second)
	}
}

// respond removes a request that has its result.
func (w *produceWindow) respond(k *call) {
	w.unconfirmed -= k.producedBytes
	if !k.produce.failed.Load() {
		w.advance(time.Now())
		w.confirmed[0] += k.producedBytes
	}
}
