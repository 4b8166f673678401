package amqp

import (
	"container/heap"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// memoryQueue is an exclusive queue, or holds the answers for a consumer of direct reply-to. It has no
// goroutine: whoever changes it serves its consumers.
type memoryQueue struct {
	g       *Gateway
	queue   *Queue
	owner   *conn
	defined atomic.Bool // the metadata has had its definition

	mu struct {
		sync.Mutex
		roster
		ruled      *Queue // with its policies; nil: it gets none
		ready      items
		out        map[int64]*item // unacknowledged, by number
		next       int64           // the number of the next message
		readyBytes int64           // of the bodies of the ready ones
		timer      *time.Timer
		dead       []deadItem // to be passed on without mu
		gone       bool
	}
}

// item is a message in a memoryQueue.
type item struct {
	message    *message.Message
	body       *sharedBody
	number     int64
	expires    time.Time // zero: never
	deliveries int
	priority   uint8
}

type deadItem struct {
	message *message.Message
	reason  string
}

// items is a heap: the highest priority first, and then the oldest.
type items []*item

func (s items) Len() int      { return len(s) }
func (s items) Swap(i, j int) { s[i], s[j] = s[j], s[i] }
func (s items) Less(i, j int) bool {
	return s[i].priority > s[j].priority || s[i].priority == s[j].priority && s[i].number < s[j].number
}
func (s *items) Push(x any) { *s = append(*s, x.(*item)) }
func (s *items) Pop() any {
	n := len(*s) - 1
	last := (*s)[n]
	if (*s)[n], *s = nil, (*s)[:n]; n == 0 && cap(*s) > 16 {
		*s = nil
	}
	return last
}

func (q *memoryQueue) isReply() bool { return isReplyName(q.queue.Name) }

// push adds a message.
func (q *memoryQueue) push(m *message.Message, body *sharedBody) outcome {
	q.mu.Lock()
	defer q.unlock()
	r := q.ruled().Rules
	switch {
	case q.mu.gone:
		return pushGone
	case r.Overflow != route.DropHead && q.tooLong(1, len(m.Body)):
		if r.Overflow == route.RejectPublishDLX {
			q.mu.dead = append(q.mu.dead, deadItem{m, message.MaxLength})
		}
		return pushRefused
	}
	it := &item{message: m, body: body, priority: min(m.Priority(), r.MaxPriority)}
	q.owner.count(it, 1)
	q.enqueue(it)
	return pushed
}

// enqueue gives a new message to a free consumer, even if it has no time to live, or lets it wait.
func (q *memoryQueue) enqueue(it *item) {
	ttl, _ := it.message.TTL() // it was checked when it was published
	if own := q.ruled().Rules.TTL; own >= 0 && (ttl < 0 || own < ttl) {
		ttl = own
	}
	if ttl >= 0 && !q.isReply() {
		it.expires = time.Now().Add(ttl)
	}
	it.number = q.mu.next
	if q.mu.next++; len(q.mu.ready) > 0 || !q.offer(it) {
		q.wait(it)
	}
}

func (q *memoryQueue) wait(it *item) {
	heap.Push(&q.mu.ready, it)
	q.mu.readyBytes += int64(len(it.message.Body))
}

func (q *memoryQueue) pop() *item {
	it := heap.Pop(&q.mu.ready).(*item)
	q.mu.readyBytes -= int64(len(it.message.Body))
	return it
}

// head returns the next message that has not expired, or nil.
func (q *memoryQueue) head() *item {
	for len(q.mu.ready) > 0 {
		if it := q.mu.ready[0]; it.expires.IsZero() || time.Now().Before(it.expires) {
			return it
		}
		q.giveUp(q.pop(), message.Expired)
	}
	return nil
}

func (q *memoryQueue) tooLong(more, moreBytes int) bool {
	r := q.ruled().Rules
	return r.MaxLength >= 0 && int64(len(q.mu.ready)+more) > r.MaxLength || r.MaxBytes >= 0 && q.mu.readyBytes+int64(moreBytes) > r.MaxBytes
}

func (q *memoryQueue) giveUp(it *item, reason string) {
	q.owner.count(it, -1)
	q.mu.dead = append(q.mu.dead, deadItem{it.message, reason})
}

func (it *item) job() *job {
	return &job{message: it.message, place: queueapi.Place{Offset: it.number}, deliveries: it.deliveries + 1}
}

func (q *memoryQueue) offer(it *item) bool {
	k, _ := q.mu.offer(it.job(), nil)
	if k != nil {
		q.delivered(it, k.noAck)
	}
	return k != nil
}

func (q *memoryQueue) delivered(it *item, noAck bool) {
	if it.deliveries++; noAck {
		q.owner.count(it, -1)
		return
	}
	if q.mu.out == nil {
		q.mu.out = map[int64]*item{}
	}
	q.mu.out[it.number] = it
}

// unlock serves the consumers, applies the limits, releases mu, and passes the dead letters on.
func (q *memoryQueue) unlock() {
	for it := q.head(); it != nil && q.offer(it); it = q.head() {
		q.pop()
	}
	for q.ruled().Rules.Overflow == route.DropHead && q.tooLong(0, 0) {
		q.giveUp(q.pop(), message.MaxLength)
	}
	switch it := q.head(); {
	case it == nil || it.expires.IsZero():
	case q.mu.timer == nil:
		q.mu.timer = time.AfterFunc(time.Until(it.expires), q.wake)
	default:
		q.mu.timer.Reset(time.Until(it.expires))
	}
	dead, from := q.mu.dead, q.ruled()
	q.mu.dead = nil
	q.mu.Unlock()
	for _, d := range dead {
		q.g.giveUp(from, d.message, d.reason)
	}
}

func (q *memoryQueue) wake() {
	q.mu.Lock()
	defer q.unlock()
}

func (q *memoryQueue) add(k *consumer) error {
	q.mu.Lock()
	defer q.unlock()
	if q.mu.gone {
		return missing("queue", q.queue.VirtualHost, q.queue.Name)
	}
	return q.mu.add(k)
}

func (q *memoryQueue) remove(k *consumer) {
	q.mu.Lock()
	defer q.unlock()
	q.mu.remove(k)
}

func (q *memoryQueue) settle(ch *channel, deliveries []delivery, verdict queueapi.Verdict) {
	q.mu.Lock()
	defer q.unlock()
	ch.free(deliveries)
	for _, d := range deliveries {
		it, limit := q.mu.out[d.place.Offset], q.ruled().Rules.DeliveryLimit
		switch delete(q.mu.out, d.place.Offset); {
		case it == nil:
		case verdict == queueapi.Ack:
			q.owner.count(it, -1)
		case verdict == queueapi.Reject:
			q.giveUp(it, message.Rejected)
		case limit >= 0 && int64(it.deliveries) > limit:
			q.giveUp(it, message.DeliveryLimit)
		default:
			q.wait(it)
		}
	}
}

// get answers basic.get, and returns false if there is no message.
func (q *memoryQueue) get(ch *channel, noAck bool) bool {
	q.mu.Lock()
	defer q.unlock()
	it := q.head()
	if it == nil {
		return false
	}
	_, sent := ch.answerGet(q, q.queue, it.job(), int64(len(q.mu.ready)-1), noAck)
	if sent {
		q.delivered(q.pop(), noAck)
	}
	return sent
}

func (q *memoryQueue) purge() (messages int64) {
	q.mu.Lock()
	defer q.unlock()
	for ; len(q.mu.ready) > 0; messages++ {
		q.owner.count(q.pop(), -1)
	}
	return messages
}

func (q *memoryQueue) use() use {
	q.mu.Lock()
	defer q.mu.Unlock()
	u := q.mu.use()
	u.ready, u.unacknowledged = int64(len(q.mu.ready)), int64(len(q.mu.out))
	return u
}

// end frees the messages, and cancels the consumers.
func (q *memoryQueue) end() {
	q.discard()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.cancelAll()
}

// discard frees the messages, and returns their number. The queue takes no more.
func (q *memoryQueue) discard() (messages int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := slices.AppendSeq(q.mu.ready, maps.Values(q.mu.out))
	for _, it := range all {
		q.owner.count(it, -1)
	}
	if q.mu.timer != nil {
		q.mu.timer.Stop()
	}
	q.mu.gone, q.mu.ready, q.mu.readyBytes, q.mu.out = true, nil, 0, nil
	return int64(len(all))
}
