package amqp

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// streamPoll is how long one read waits at the end of a stream.
	streamPoll = 10 * time.Second
	// keepPageFor is how long messages stay in memory for a consumer without room. Then they are read again.
	keepPageFor = 2 * time.Second
	// yieldPageAfter is how long a reader has a page before it gives it up for others who wait for memory.
	yieldPageAfter = 100 * time.Millisecond
	// atEndFor is how long a reader that was at the end of a stream counts on being near it.
	atEndFor = time.Second
)

// streamReader is the source of one consumer of a stream. Its goroutine reads while the consumer has room.
type streamReader struct {
	g      *Gateway
	k      *consumer
	filter streamFilter
	woken  chan struct{} // capacity 1
	stop   context.CancelFunc
	next   int64               // the offset to read; only for its goroutine
	sought *queuewire.Position // likewise; not nil while next is unknown
	behind bool                // likewise; the last page did not reach the end
	atEnd  time.Time           // likewise; when a page last did
}

func (r *streamReader) wake() { signal(r.woken) }

// settle only makes room, whatever the verdict is.
func (r *streamReader) settle(ch *channel, deliveries []delivery, _ queueapi.Verdict) {
	ch.free(deliveries)
	r.wake()
}

func (r *streamReader) remove(*consumer) {
	r.stop()
	r.g.mu.Lock()
	defer r.g.mu.Unlock()
	all, name := r.g.mu.streams, r.k.queue.ID()
	all[name] = slices.DeleteFunc(all[name], func(other *streamReader) bool { return other == r })
	if len(all[name]) == 0 {
		delete(all, name)
	}
}

// end cancels the consumer of a deleted stream, or else closes its channel.
func (r *streamReader) end(why error) {
	if asError(why).Code == NotFound {
		r.k.end(true)
	} else {
		r.k.channel.fail(why)
	}
	r.remove(r.k)
}

func (r *streamReader) run(ctx context.Context) {
	r.g.streamConsumers.Add(1)
	defer r.g.streamConsumers.Add(-1)
	for failures := 0; r.awaitRoom(ctx, nil); {
		page, err := r.read(ctx)
		if err == nil {
			failures = 0
			r.behind = !page.AtEnd && page.Pause == 0 // beyond a quota the answer does not say
			if page.AtEnd {
				r.atEnd = time.Now()
			}
			r.deliver(ctx, &page)
			r.behind = r.behind || r.next < page.Next
			page.Release()
			wait.For(ctx, page.Pause)
			continue
		}
		r.behind = false // it may be moved to the end
		if err := r.afterFailure(ctx, queueapi.ErrorOf(err, queueapi.Unavailable)); err != nil && ctx.Err() == nil {
			r.end(err)
		}
		wait.For(ctx, roundBackoff.Pause(failures))
		failures++
	}
}

func (r *streamReader) read(ctx context.Context) (queueapi.StreamPage, error) {
	if r.sought != nil {
		if err := r.seek(ctx, *r.sought); err != nil {
			return queueapi.StreamPage{}, err
		}
		r.sought = nil
	}
	queues, caller, t := r.g.queues, r.k.channel.c.caller, r.k.queue.Entry.Log
	switch {
	case r.behind:
		return queues.ReadStream(ctx, caller, t, r.next, streamPoll)
	case time.Since(r.atEnd) < atEndFor:
		return queues.AwaitStream(ctx, caller, t, r.next, streamPoll)
	}
	return queues.ReadStream(ctx, caller, t, r.next, 0) // it must not hold memory while it waits at the end
}

// afterFailure returns nil if a read should be repeated.
func (r *streamReader) afterFailure(ctx context.Context, failure *queueapi.Error) error {
	switch {
	case failure.Kind == queueapi.Invalid, failure.Kind == queueapi.Denied:
		return failure
	case r.g.queues.Alone() >= register.CutOffAfter:
		return errorf(ConnectionForced, "this node is cut off from its cluster, and cannot serve %s; connect to another node", r.k.queue)
	case failure.Code == kerr.OffsetOutOfRange:
		before := r.next
		if r.seek(ctx, queuewire.Position{Kind: queuewire.AtOffset, N: before}) == nil && r.next > before {
			r.g.log.Warn("messages of a stream were deleted before a consumer has got them", "queue", r.k.queue.String(),
				"peer", r.k.channel.c.caller.Address, "messages", r.next-before)
		}
	}
	return r.check()
}

// awaitRoom returns false if ctx or the time ends first.
func (r *streamReader) awaitRoom(ctx context.Context, timeout <-chan time.Time) bool {
	for ctx.Err() == nil && r.k.free() == 0 {
		select {
		case <-r.woken:
		case <-ctx.Done():
		case <-timeout:
			return false
		}
	}
	return ctx.Err() == nil
}

// deliver sends the messages of a page, and moves next behind those that the consumer has got.
func (r *streamReader) deliver(ctx context.Context, page *queueapi.StreamPage) {
	var headers []queueapi.Header
	got, unchecked := time.Now(), 0
	j := &job{message: &message.Message{}, deliveries: 1}
	for _, rec := range page.Records {
		r.next, headers = rec.Offset, headers[:0]
		for _, h := range rec.Headers {
			headers = append(headers, queueapi.Header{Key: []byte(h.Key), Value: h.Value})
		}
		j.message.FromRecord(r.k.queue.Name, rec.Key, rec.Value, headers)
		if !r.filter.wants(j.message) {
			continue
		}
		setStreamOffset(j.message, rec.Offset)
		// A connection takes megabytes before it is full. A client that does not read would keep them from the other readers.
		if unchecked >= busyBacklog {
			if !r.keepPage(ctx, got) {
				return
			}
			unchecked = 0
		}
		for _, sent := r.k.deliver(j); !sent; _, sent = r.k.deliver(j) {
			if !r.keepPage(ctx, got) {
				return
			}
		}
		unchecked += len(rec.Value)
	}
	r.next = page.Next
}

// keepPage waits until the consumer has room. It returns false if the reader has to give up the page that it got at that time.
func (r *streamReader) keepPage(ctx context.Context, got time.Time) bool {
	for range keepPageFor / yieldPageAfter {
		if time.Since(got) >= yieldPageAfter && r.g.queues.PagesWanted() {
			return false
		}
		if r.awaitRoom(ctx, time.After(yieldPageAfter)) {
			return true
		}
	}
	return false
}

func setStreamOffset(m *message.Message, offset int64) {
	if _, has := frame.Find(m.Properties[frame.Headers], streamOffset); has { // a client has passed it on from another stream
		m.SetHeaders(nil, streamOffset)
	}
	f := frame.Field{Name: []byte(streamOffset), Type: 'l', Value: binary.BigEndian.AppendUint64(nil, uint64(offset))}
	m.Properties[frame.Headers] = f.Append(m.Properties[frame.Headers])
}
