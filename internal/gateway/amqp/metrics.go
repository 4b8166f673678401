package amqp

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/gateway"
)

type metrics struct {
	published, unroutable, failed, delivered, dropped atomic.Int64
	channels, consumers, blocked, refusals            atomic.Int64
}

func (g *Gateway) registerMetrics() {
	m := &g.metrics
	counter := func(name, help string, n *atomic.Int64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(n.Load()) })
	}
	gauge := func(name, help string, n func() int64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(n()) })
	}
	g.port.Registerer.MustRegister(
		counter("fanfold_amqp_published_total", "Messages that clients of AMQP have published.", &m.published),
		counter("fanfold_amqp_unroutable_total", "Published messages that have reached no queue.", &m.unroutable),
		counter("fanfold_amqp_failed_total", "Messages that a queue has refused, or could not store.", &m.failed),
		counter("fanfold_amqp_delivered_total", "Messages that were sent to clients of AMQP.", &m.delivered),
		counter("fanfold_amqp_dropped_total", "Messages that exclusive queues or direct reply-to have given up, and that no dead-letter exchange has routed.", &m.dropped),
		gateway.RefusalsMetric(listenerName, m.refusals.Load),
		gauge("fanfold_amqp_connections", "Open connections of AMQP.", func() int64 { return int64(g.Connections()) }),
		gauge("fanfold_amqp_blocked_connections", "Connections that are not read because a disk is full.", m.blocked.Load),
		gauge("fanfold_amqp_channels", "Open channels.", m.channels.Load),
		gauge("fanfold_amqp_consumers", "Consumers on this node.", m.consumers.Load),
		gauge("fanfold_amqp_exclusive_bytes", "Memory for the messages of exclusive queues, and for direct replies.", g.inMemory.Load),
		gauge("fanfold_amqp_exclusive_queues", "Exclusive queues in this node's memory.", func() int64 {
			g.mu.Lock()
			defer g.mu.Unlock()
			return int64(len(g.mu.exclusive))
		}),
	)
}
