package management

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

func TestRates(t *testing.T) {
	var r rates
	began := time.Now()
	for i, c := range []struct {
		seconds          float64
		published, ready int64
		missing          time.Duration
		publish, deliver float64
	}{
		{0, 1000, 0, leastSpan, 0, 0},
		{0.25, 1000, 0, leastSpan / 2, 0, 0},
		{1, 1010, 4, 0, 10, 6},
		{5, 1050, 0, 0, 10, 10},
		{10, 1050, 20, 0, 0, 0},       // messages that come back are no negative rate
		{40, 1350, 20, 0, 10, 10},     // KEDA asks every 30 s
		{41, 3, 3, leastSpan, 0, 0},   // the queue was made anew
		{300, 99, 0, leastSpan, 0, 0}, // an old count says nothing about now
	} {
		states := []amqp.QueueState{{Queue: amqp.Queue{Topic: "q"}, Published: c.published, Ready: c.ready}}
		now := began.Add(time.Duration(c.seconds * float64(time.Second)))
		missing := r.note(states, now)
		if got := r.of(&states[0], now); missing != c.missing || got.PublishRate.PerSecond != c.publish || got.DeliveredRate.PerSecond != c.deliver {
			t.Errorf("request %d waits %v, and has %+v", i, missing, got)
		}
	}
	if r.note(nil, began.Add(time.Hour)); len(r.mu.queues) > 0 {
		t.Error("a queue that nobody asks for is kept")
	}
}
