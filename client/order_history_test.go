//go:build ci

package client_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
)

// orderHistory records what the handlers of a group do, and checks the promise of SubscribeInOrder:
//
//  1. No member starts a partition while another handler works on it, unless that handler's context has ended.
//  2. Only rejected records are skipped, and each of those has a dead letter.
//  3. A key's last write in a partition comes from its newest record there.
//
// For a queue with order by key, the first rule applies to each key.
type orderHistory struct {
	t     *testing.T
	byKey bool
	began time.Time

	mu      sync.Mutex
	running []*handlerCall
	writes  map[partitionKey][]keyWrite
	crashed map[int]bool // members whose handlers no longer exist for the outside world
	events  []string
}

type partitionKey struct {
	partition int32
	key       string
}

type keyWrite struct {
	offset int64
	member int
	at     time.Duration
}

func (w keyWrite) String() string {
	return fmt.Sprintf("%d by member %d at %v", w.offset, w.member, w.at)
}

type handlerCall struct {
	ctx    context.Context
	member int
	batch  []*client.Message
}

func newOrderHistory(t *testing.T, byKey bool) *orderHistory {
	return &orderHistory{t: t, byKey: byKey, began: time.Now(), writes: map[partitionKey][]keyWrite{}, crashed: map[int]bool{}}
}

func (h *orderHistory) now() time.Duration { return time.Since(h.began).Round(time.Millisecond) }

// note adds a line to what a failed test prints.
func (h *orderHistory) note(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, fmt.Sprint(h.now(), " ", fmt.Sprintf(format, args...)))
}

func (h *orderHistory) crash(member int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.crashed[member] = true
}

// begin checks the first rule when a handler starts. The handler calls end when it returns.
func (h *orderHistory) begin(call *handlerCall) (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, other := range h.running {
		if h.isLive(call) && h.isLive(other) && h.conflict(call, other) {
			m := call.batch[0]
			h.t.Errorf("at %v, member %d starts %d:%d while member %d works on offset %d", h.now(), call.member, m.Partition, m.Offset, other.member, other.batch[0].Offset)
		}
	}
	h.running = append(h.running, call)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.running = slices.DeleteFunc(h.running, func(c *handlerCall) bool { return c == call })
	}
}

func (h *orderHistory) isLive(call *handlerCall) bool {
	return call.ctx.Err() == nil && !h.crashed[call.member]
}

func (h *orderHistory) conflict(a, b *handlerCall) bool {
	return slices.ContainsFunc(a.batch, func(x *client.Message) bool {
		return slices.ContainsFunc(b.batch, func(y *client.Message) bool {
			return x.Partition == y.Partition && (!h.byKey || string(x.Key) == string(y.Key))
		})
	})
}

// write is a handler's write to its database, which obeys the context.
func (h *orderHistory) write(call *handlerCall, m *client.Message) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.isLive(call) {
		return context.Canceled
	}
	key := partitionKey{m.Partition, string(m.Key)}
	h.writes[key] = append(h.writes[key], keyWrite{m.Offset, call.member, h.now()})
	return nil
}

// check applies the other rules to the stored records, once the group has finished with them.
func (h *orderHistory) check(stored []*client.Message, deadValues map[string]bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	newest := map[partitionKey]int64{}
	for _, m := range stored {
		key := partitionKey{m.Partition, string(m.Key)}
		if isPoison(m) {
			if !deadValues[string(m.Value)] {
				h.t.Errorf("the bad record %d:%d has no dead letter", m.Partition, m.Offset)
			}
			continue
		}
		newest[key] = m.Offset
		if !slices.ContainsFunc(h.writes[key], func(w keyWrite) bool { return w.offset == m.Offset }) {
			h.t.Errorf("record %d:%d was skipped", m.Partition, m.Offset)
		}
	}
	count := 0
	for key, writes := range h.writes {
		count += len(writes)
		if writes[len(writes)-1].offset != newest[key] {
			h.t.Errorf("the newest record of %v is at offset %d, but its writes are %v", key, newest[key], writes)
		}
	}
	h.t.Logf("%d records, %d writes and %d dead letters in %v", len(stored), count, len(deadValues), h.now())
}
