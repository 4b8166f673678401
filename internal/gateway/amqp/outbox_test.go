package amqp

import "testing"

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
