//go:build ci

package client_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// What is published arrives with everything that was set.
func TestPublishedMessageArrives(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	sent := client.Message{Topic: "jobs", Key: []byte("k"), Value: []byte("v"), ID: "id-1", Headers: []client.Header{{Key: "h", Value: []byte("x")}}}
	must(t, c.Publish(t.Context(), sent))
	if len(sent.Headers) != 1 {
		t.Errorf("publishing has changed the message to %+v", sent)
	}
	began := time.Now()
	r, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	m, err := r.Next(t.Context())
	must(t, err)
	if string(m.Key) != "k" || string(m.Value) != "v" || m.ID != "id-1" || m.Header("h") != "x" || m.Deliveries() != 1 {
		t.Errorf("it came as %+v", m)
	}
	if most := time.Until(m.Deadline()); m.Deadline().Sub(began) < 25*time.Second || most > 31*time.Second {
		t.Errorf("it is this worker's for %v", most)
	}
	m.Ack()
	must(t, m.Wait(t.Context()))
	must(t, r.Close(t.Context()))
}

// A delayed message comes when its time has come.
func TestDelay(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	must(t, c.Publish(t.Context(), client.Message{Topic: "jobs", Value: []byte("later"), Delay: time.Hour}))
	publish(t, c, "jobs", "now")
	r, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	for _, want := range []string{"now", "later"} {
		m, err := r.Next(t.Context())
		must(t, err)
		if string(m.Value) != want {
			t.Errorf("%s came, not %s", m.Value, want)
		}
		m.Ack()
		must(t, m.Wait(t.Context()))
		b.Advance(time.Hour)
	}
	must(t, r.Close(t.Context()))
}

// Each message of a batch has a result of its own.
func TestBatchResults(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	results := c.PublishBatch(t.Context(), []client.Message{
		{Topic: "jobs"}, {}, {Topic: "no topic may be called this"}, {Topic: "jobs", Delay: -1}, {Topic: "jobs", Value: make([]byte, 2<<20)}, {Topic: "jobs"},
	})
	for i, ok := range []bool{true, false, false, false, false, true} {
		if (results[i] == nil) != ok {
			t.Errorf("the result of message %d is %v", i, results[i])
		}
	}
	if errors.Join(results...) == nil {
		t.Error("together they are no error")
	}
}

// Many goroutines publish, and wait or get a call.
func TestPublishFromManyGoroutines(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			for range 20 {
				all.Add(1)
				c.PublishAsync(context.Background(), client.Message{Topic: "jobs"}, func(err error) {
					defer all.Done()
					if err != nil {
						t.Error(err)
					}
				})
				if err := c.Publish(context.Background(), client.Message{Topic: "jobs"}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	if n := b.Len("jobs"); n != 800 {
		t.Errorf("the topic has %d messages", n)
	}
}

// If no broker can be reached, the error says so when the context ends.
func TestPublishWithoutBroker(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, l.Close()) // nobody listens there
	c, err := client.New(client.Config{Brokers: []string{l.Addr().String()}})
	must(t, err)
	for wait := 300 * time.Millisecond; ; wait *= 2 { // a busy machine may not get to connect in time
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		err = c.Publish(ctx, client.Message{Topic: "jobs"})
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "publish to jobs") {
			t.Fatalf("the error is %v", err)
		}
		if strings.Contains(err.Error(), "connection refused") {
			break
		}
		if wait > patience {
			t.Fatalf("the error does not say why: %v", err)
		}
	}
	_ = c.Close()
}

// A delay begins at the test broker's own time.
func TestDelayAfterAdvance(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, seen := b.Client(), newTally()
	b.Advance(24 * time.Hour)
	must(t, c.Publish(t.Context(), client.Message{Topic: "jobs", Value: []byte("later"), Delay: time.Hour}))
	publish(t, c, "jobs", "now")
	work(t, func(ctx context.Context) error { return c.Subscribe(ctx, "jobs", seen.handler, client.Options{}) })
	b.AwaitIdle("jobs", "jobs")
	if d, err := c.Depth(t.Context(), "jobs", ""); err != nil || d.Delayed != 1 || d.Ready+d.Locked != 0 {
		t.Fatalf("the depth is %+v, %v", d, err)
	}
	b.Advance(time.Hour + time.Second)
	seen.await(t, 2)
}

// gatedClient returns a client that cannot connect before open is called.
func gatedClient(t *testing.T, b *fanfoldtest.Broker, more ...kgo.Opt) (c *client.Client, open func()) {
	t.Helper()
	gate := make(chan struct{})
	c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Options: append(more, kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		select {
		case <-gate:
		case <-ctx.Done():
		}
		return (&net.Dialer{}).DialContext(ctx, network, addr)
	}))})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	return c, sync.OnceFunc(func() { close(gate) })
}

// values returns the first values of a queue.
func values(t *testing.T, c *client.Client, queue string, n int) (all []string) {
	t.Helper()
	r, err := c.Receive(t.Context(), queue, client.Options{})
	must(t, err)
	for range n {
		all = append(all, string(take(t, r).Value))
	}
	must(t, r.Close(t.Context()))
	return all
}

// take returns the next message, and acknowledges it.
func take(t *testing.T, r *client.Receiver) *client.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	m, err := r.Next(ctx)
	must(t, err)
	m.Ack()
	return m
}

func TestCloseSaysThatAMessageMayArrive(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, _ := gatedClient(t, b)
	result := make(chan error, 1)
	c.PublishAsync(t.Context(), client.Message{Topic: "jobs"}, func(err error) { result <- err })
	c.Kafka().Close() // as Close does after ten seconds
	if err := <-result; !errors.Is(err, client.ErrUncertain) || !errors.Is(err, kgo.ErrClientClosed) {
		t.Errorf("a message on its way gets %v", err)
	}
	_ = c.Close()
	if err := c.Publish(t.Context(), client.Message{Topic: "jobs"}); !errors.Is(err, kgo.ErrClientClosed) || errors.Is(err, client.ErrUncertain) {
		t.Errorf("a message after Close gets %v", err)
	}
}

// The end of a context fails no message, neither the caller's nor others', and the caller may use
// its buffer again.
func TestContextEndsWhileMessagesWait(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, open := gatedClient(t, b, kgo.MaxBufferedRecords(3))
	short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	c.PublishAsync(short, client.Message{Topic: "jobs", Value: []byte("async")}, nil)
	buffer := []byte("first")
	if err := c.Publish(short, client.Message{Topic: "jobs", Value: buffer}); !errors.Is(err, client.ErrUncertain) {
		t.Fatalf("the error is %v", err)
	}
	copy(buffer, "wrong")
	results := make(chan error, 2)
	c.PublishAsync(t.Context(), client.Message{Topic: "jobs", Value: []byte("other")}, func(err error) { results <- err })

	full, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := c.Publish(full, client.Message{Topic: "jobs"}); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrUncertain) {
		t.Errorf("without room, the error is %v", err)
	}
	go func() { results <- c.Publish(t.Context(), client.Message{Topic: "jobs", Value: []byte("waits")}) }()
	open()
	must(t, errors.Join(<-results, <-results))
	if got := values(t, c, "jobs", 4); !slices.Equal(got, []string{"async", "first", "other", "waits"}) {
		t.Errorf("the topic has %q", got)
	}
}

func TestPublishToTopicThatIsMadeAgain(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, open := gatedClient(t, b, kgo.MetadataMinAge(10*time.Millisecond))
	open()
	for round := range 3 {
		b.MakeQueue("jobs")
		publish(t, c, "jobs", numbered(5)...)
		if n := b.Len("jobs"); n != 5 {
			t.Errorf("topic %d has %d messages", round, n)
		}
		_, err := kadm.NewClient(c.Kafka()).DeleteTopic(t.Context(), "jobs")
		must(t, err)
	}
}

// A delivered message that is published again has the ID and the delay of its fields.
func TestPublishAgain(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs", "fanfold.delivery.delays=false")
	c := b.Client()
	copied := []client.Header{{Key: "fanfold.id", Value: []byte("of another job")}}
	must(t, c.Publish(t.Context(), client.Message{Topic: "jobs", ID: "old", Delay: time.Hour, Headers: copied}))
	r, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	m := take(t, r)
	if m.Header("fanfold.id") != "" {
		t.Errorf("brokers prefer this header to the ID: %+v", m)
	}
	m.ID, m.Delay = "new", time.Second
	must(t, c.Publish(t.Context(), *m))
	if m = take(t, r); m.ID != "new" || m.Header("fanfold.deliver.after") != "1000" || len(m.Headers) != 2 {
		t.Errorf("it came as %+v", m)
	}
	must(t, c.Publish(t.Context(), *m))
	if m = take(t, r); m.ID != "new" || len(m.Headers) != 1 {
		t.Errorf("without a delay it came as %+v", m)
	}
	m.ID = ""
	must(t, c.Publish(t.Context(), *m))
	if m = take(t, r); m.ID != "" {
		t.Errorf("without an ID it came as %+v", m)
	}
	must(t, r.Close(t.Context()))
	must(t, r.Close(t.Context())) // as by a defer
}
