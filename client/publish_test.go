package client_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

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
