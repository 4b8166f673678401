package peer

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/traffic"
)

// metrics has what a Mesh counts, by lane. The last entry is for connections that exist for
// a single request.
type metrics struct {
	framesSent, framesReceived [lanes + 1]prometheus.Counter
	bytesSent, bytesReceived   [lanes + 1]prometheus.Counter
	connections                [lanes + 1]prometheus.Gauge
	refusals, garbage          prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, m *Mesh) *metrics {
	frames := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fanfold_peer_frames_total", Help: "Frames sent to and received from other nodes, by lane and direction.",
	}, []string{"lane", "direction"})
	bytes := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fanfold_peer_bytes_total", Help: "Bytes sent to and received from other nodes, by lane and direction.",
	}, []string{"lane", "direction"})
	connections := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "fanfold_peer_connections", Help: "Connections that this node has made to other nodes, by lane.",
	}, []string{"lane"})
	v := &metrics{
		refusals: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_peer_refusals_total", Help: "Connections of other nodes that were refused, such as of other clusters.",
		}),
		garbage: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_peer_garbage_total", Help: "Connections to and from other nodes that were closed because of bytes that make no sense.",
		}),
	}
	collectors := []prometheus.Collector{frames, bytes, connections, v.refusals, v.garbage, brokenLinks{m}}
	for l := range lanes + 1 {
		lane := Lane(l)
		v.framesSent[l] = frames.WithLabelValues(lane.String(), "sent")
		v.framesReceived[l] = frames.WithLabelValues(lane.String(), "received")
		v.bytesSent[l] = bytes.WithLabelValues(lane.String(), "sent")
		v.bytesReceived[l] = bytes.WithLabelValues(lane.String(), "received")
		v.connections[l] = connections.WithLabelValues(lane.String())
		collectors = append(collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "fanfold_peer_queue_bytes", Help: "Bytes that wait to be written to other nodes, by lane.",
			ConstLabels: prometheus.Labels{"lane": lane.String()},
		}, func() float64 { return float64(m.queuedBytes(lane)) }))
	}
	if reg != nil {
		reg.MustRegister(collectors...)
	}
	return v
}

// Traffic returns the counters of each lane's bytes.
// It is not for use outside this module, and may change in any release.
func (m *Mesh) Traffic() []traffic.Counters {
	counters := make([]traffic.Counters, lanes)
	for l := range counters {
		counters[l] = traffic.Counters{Sent: m.metrics.bytesSent[l], Received: m.metrics.bytesReceived[l]}
	}
	return counters
}

// brokenLinks is a metric with a series for each peer.
type brokenLinks struct{ mesh *Mesh }

var relayedDesc = prometheus.NewDesc("fanfold_peer_relayed",
	"1 if the link to this peer is broken and its traffic goes through a third node, otherwise 0.", []string{"peer"}, nil)

func (brokenLinks) Describe(to chan<- *prometheus.Desc) { to <- relayedDesc }

func (b brokenLinks) Collect(to chan<- prometheus.Metric) {
	values := map[int32]float64{}
	b.mesh.mu.RLock()
	for id, n := range b.mesh.mu.nodes {
		if n.wanted {
			values[id] = 0
		}
	}
	b.mesh.mu.RUnlock()
	for id := range b.mesh.Relays() {
		values[id] = 1
	}
	for id, value := range values {
		to <- prometheus.MustNewConstMetric(relayedDesc, prometheus.GaugeValue, value, strconv.Itoa(int(id)))
	}
}

// queuedBytes returns how many bytes wait to be written on a lane.
func (m *Mesh) queuedBytes(lane Lane) (total int64) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for c := range m.mu.conns {
		if c.lane == lane {
			total += c.queuedBytes()
		}
	}
	return total
}
