package management

import (
	"maps"
	"math"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

// A rate is the growth of a count since an earlier request, which may have been another caller's.
const (
	leastSpan = 500 * time.Millisecond // a request without an earlier one waits so long; Flower gives up after 2 s
	usualSpan = 5 * time.Second        // as in RabbitMQ; if requests are frequent, the span is up to twice this
	mostSpan  = 2 * time.Minute        // older counts are forgotten
)

type sample struct {
	at                   time.Time
	published, delivered int64
}

// sampleOf counts a message as delivered once it waits no more. So that includes expired and purged ones.
func sampleOf(s *amqp.QueueState, now time.Time) sample {
	return sample{now, s.Published, s.Published - s.Ready - s.Delayed}
}

// rates keeps two samples of each queue that was asked for.
type rates struct {
	mu struct {
		sync.Mutex
		queues map[amqp.Name]struct{ base, next sample }
		swept  time.Time
	}
}

// note keeps the counts of queues. It returns how long it takes until all have a rate.
func (r *rates) note(states []amqp.QueueState, now time.Time) (missing time.Duration) {
	type pair = struct{ base, next sample }
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.queues == nil {
		r.mu.queues = map[amqp.Name]pair{}
	}
	if now.Sub(r.mu.swept) > mostSpan {
		maps.DeleteFunc(r.mu.queues, func(_ amqp.Name, p pair) bool { return now.Sub(p.next.at) > mostSpan })
		r.mu.swept = now
	}
	for i := range states {
		s := &states[i]
		if s.Err != nil || s.Topic == "" {
			continue
		}
		p, now := r.mu.queues[s.ID()], sampleOf(s, now)
		switch age := now.at.Sub(p.next.at); {
		case age > mostSpan, now.published < p.next.published: // the second: the queue was made anew
			p = pair{now, now}
		case age >= usualSpan:
			p = pair{p.next, now}
		}
		r.mu.queues[s.ID()] = p
		missing = max(missing, leastSpan-now.at.Sub(p.base.at))
	}
	return missing
}

// of returns the counts and rates of a queue, or nil if note has not seen it.
func (r *rates) of(s *amqp.QueueState, at time.Time) *stats {
	r.mu.Lock()
	p, ok := r.mu.queues[s.ID()]
	r.mu.Unlock()
	if !ok {
		return nil
	}
	now, seconds := sampleOf(s, at), max(at.Sub(p.base.at), leastSpan).Seconds()
	perSecond := func(growth int64) rate { return rate{math.Round(float64(max(growth, 0))/seconds*100) / 100} }
	return &stats{now.published, perSecond(now.published - p.base.published), now.delivered, perSecond(now.delivered - p.base.delivered)}
}
