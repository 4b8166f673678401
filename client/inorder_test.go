package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// A consumer group handles each partition in order, although handlers fail, and the next member
// goes on where the last has ended.
func TestSubscribeInOrder(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c := b.Client()
	var mu sync.Mutex
	got, failed := []string{}, map[string]bool{}
	more := make(chan struct{}, 1)
	read := func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			mu.Lock()
			defer mu.Unlock()
			v := string(m.Value)
			if !failed[v] && m.Offset%10 == 3 {
				failed[v] = true
				return errors.New("it fails once")
			}
			if got = append(got, v); len(got)%100 == 0 {
				more <- struct{}{}
			}
			return nil
		}, client.Options{Group: "readers", Backoff: func(int) time.Duration { return time.Millisecond }})
	}
	for part := range 2 {
		stop := work(t, read)
		var values []string
		for i := range 100 {
			values = append(values, fmt.Sprintf("%03d", 100*part+i))
		}
		publish(t, c, "events", values...)
		select {
		case <-more:
		case <-time.After(patience):
			t.Fatal("not all events were handled")
		}
		stop()
	}
	if len(got) != 200 || !slices.IsSorted(got) {
		t.Errorf("the events came as %v", got)
	}
}
