package amqp

import (
	"context"
	"strconv"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
)

func TestQueueThatStandsStillLeavesRoomForOthers(t *testing.T) {
	const size = 900_000
	var stuck, healthy Queue
	stuck.Topic, healthy.Topic = "stuck", "healthy"
	box := &outbox{to: destination{topic: stuck.Topic}} // it exists already, so nothing empties it
	g := &Gateway{outboxes: outboxes{limit: 32 << 20, all: map[destination]*outbox{box.to: box}}}
	o := &g.outboxes
	for o.lackOfRoom(size, []*Queue{&stuck}) == nil {
		g.send([]parcel{{&post{size: size}, &stuck}})
		if o.bytes.Load() > o.limit {
			t.Fatal("one queue takes all the room")
		}
	}
	if o.lackOfRoom(size, []*Queue{&healthy}) != nil {
		t.Error("the healthy queue waits")
	}
	changed := o.lackOfRoom(size, []*Queue{&healthy, &stuck})
	_, bytes := o.next(box, 0, maxBatchBytes)
	o.next(box, bytes, maxBatchBytes)
	select {
	case <-changed:
	default:
		t.Error("a message for both queues did not wait, or is not woken")
	}
}

// fanOutBatch returns how many messages of one publisher gather for each queue while its batch is being written.
func fanOutBatch(t *testing.T, queues int) int {
	g := &Gateway{outboxes: outboxes{limit: 32 << 20, all: map[destination]*outbox{}}}
	to := make([]*Queue, queues)
	for i := range to {
		to[i] = &Queue{}
		to[i].Topic = strconv.Itoa(i)
		g.outboxes.all[destination{topic: to[i].Topic}] = &outbox{}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so post fails where it would wait
	ch := &channel{c: &conn{g: g, ctx: ctx}}
	for ch.post(&post{message: &message.Message{Body: make([]byte, 100)}, channel: ch}, to) == nil {
		ch.c.uncork()
	}
	if bytes := g.outboxes.bytes.Load(); bytes > g.outboxes.limit*6/10 {
		t.Errorf("one publisher to %d queues takes %d bytes of the outboxes", queues, bytes)
	}
	return len(g.outboxes.all[destination{topic: "0"}].waiting)
}

func TestTheBatchesOfAFanOutDoNotShrinkWithItsQueues(t *testing.T) {
	if few, many := fanOutBatch(t, 20), fanOutBatch(t, 200); few == 0 || many < few*3/4 {
		t.Errorf("a batch has %d messages with 20 queues, and %d with 200", few, many)
	}
	fanOutBatch(t, 2000)
}
