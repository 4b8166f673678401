package amqp

import (
	"bytes"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Whatever a batch has, neither its repetition nor an earlier batch adds a message.
func FuzzBatchArrivesOnce(f *testing.F) {
	to := replyQueueAt(1, route.Name{Name: replyQueue + ".1.0.A"})
	valid := appendParcels(nil, []parcel{{&post{message: &message.Message{Body: []byte("A")}}, to}})
	f.Add(valid)
	f.Add(valid[:len(valid)-1])
	f.Fuzz(func(t *testing.T, batch []byte) {
		g := &Gateway{queues: &queueapi.Service{Memory: queueapi.NewMemory(0)}}
		q := &memoryQueue{g: g, queue: to, owner: &conn{g: g}}
		g.mu.inboxes, g.mu.replies = map[uint64]*inbox{}, map[route.Name]*memoryQueue{to.ID(): q}
		send := func(head ...byte) (held int64) {
			g.answerPeer(append(head, batch...), func([]byte, error) {})
			return g.inMemory.Load()
		}
		const call, run = byte(peercall.PublishNumbered), 7
		first := send(call, run, 2)
		if first == 0 && bytes.Equal(batch, valid) {
			t.Error("the message has not arrived")
		}
		if send(call, run, 2) != first || send(call, run, 1) != first {
			t.Error("a message has arrived twice")
		}
		q.discard()
		if held := send(byte(peercall.ReadersBehind)); held != 0 {
			t.Errorf("%d bytes stay counted", held)
		}
	})
}
