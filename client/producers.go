package client

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// room limits the messages in flight to the size of franz-go's buffer. franz-go can wait for capacity itself, but only
// with a context whose cancellation also fails other callers' records.
type room struct {
	mostRecords, mostBytes int64 // mostBytes is 0 for no limit
	records, bytes         atomic.Int64
	freed                  atomic.Pointer[chan struct{}] // closed when there is more room; nil: nobody waits
}

func (r *room) take(ctx context.Context, size int64) error {
	for !r.try(size) {
		fresh := make(chan struct{})
		r.freed.CompareAndSwap(nil, &fresh)
		freed := r.freed.Load()
		if r.try(size) {
			break
		}
		if freed == nil {
			continue
		}
		select {
		case <-*freed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (r *room) try(size int64) bool {
	for {
		n := r.records.Load()
		if n >= r.mostRecords || n > 0 && r.mostBytes > 0 && r.bytes.Load()+size > r.mostBytes {
			return false
		}
		if r.records.CompareAndSwap(n, n+1) {
			r.count(size)
			return true
		}
	}
}

func (r *room) count(size int64) {
	if r.mostBytes > 0 {
		r.bytes.Add(size)
	}
}

func (r *room) free(size int64) {
	r.count(-size)
	r.records.Add(-1)
	if r.freed.Load() != nil {
		if freed := r.freed.Swap(nil); freed != nil {
			close(*freed)
		}
	}
}

// remade has producers for topics that were deleted and made again. franz-go's client never
// publishes to such a topic again. It could be told to forget the topic, but if the topic were the
// old one after all, brokers would take its next messages for duplicates. A new producer is safe.
type remade struct {
	byTopic atomic.Pointer[map[string]*kgo.Client] // replaced under mu, never changed
	mu      sync.Mutex
	closed  bool
	closing sync.WaitGroup // of producers that were replaced
}

func (r *remade) all() map[string]*kgo.Client {
	if all := r.byTopic.Load(); all != nil {
		return *all
	}
	return nil
}

func (c *Client) newProducer(more ...kgo.Opt) (*kgo.Client, error) {
	return c.connect(append(more, kgo.ProducerLinger(0), kgo.AllowAutoTopicCreation(), kgo.WithHooks(&c.dials))...)
}

func (c *Client) producerOf(topic string) *kgo.Client {
	if p := c.remade.all()[topic]; p != nil {
		return p
	}
	return c.producer
}

// replaceProducer returns the producer for a topic that stale cannot publish to, or nil.
func (c *Client) replaceProducer(topic string, stale *kgo.Client) *kgo.Client {
	r := &c.remade
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil
	}
	if p := c.producerOf(topic); p != stale {
		return p
	}
	p, err := c.newProducer()
	if err != nil {
		return nil
	}
	all := map[string]*kgo.Client{}
	maps.Copy(all, r.all())
	all[topic] = p
	r.byTopic.Store(&all)
	if stale != c.producer {
		r.closing.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), closeWithin)
			defer cancel()
			_ = stale.Flush(ctx) // each message has its own result
			stale.Close()
		})
	}
	return p
}

func (r *remade) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	for _, p := range r.all() {
		p.Close()
	}
	r.closing.Wait()
}
