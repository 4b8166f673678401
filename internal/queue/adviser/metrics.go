package adviser

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/advice"
)

// adviceMetrics shows the advice for the groups that this node coordinates. If there are more
// than metrics.detail.limit, it shows only the stalled queues.
type adviceMetrics struct {
	adviser *Adviser
	state   *prometheus.Desc
	stalled *prometheus.Desc
	numbers []adviceNumber
}

// adviceNumber is a metric with one number for each group.
type adviceNumber struct {
	desc *prometheus.Desc
	of   func(*advice.Advice) *float64 // nil: not known
}

func registerAdviceMetrics(reg prometheus.Registerer, a *Adviser) {
	if reg == nil {
		return
	}
	m := &adviceMetrics{adviser: a}
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, append([]string{"group", "type"}, labels...), nil)
	}
	add := func(d *prometheus.Desc, of func(*advice.Advice) *float64) {
		m.numbers = append(m.numbers, adviceNumber{d, of})
	}
	value := func(n float64) *float64 { return &n }
	// A figure of all partitions is left out while one is missing, because a value that is too low would keep alerts quiet.
	measured := func(a *advice.Advice, n float64) *float64 {
		if a.Incomplete {
			return nil
		}
		return &n
	}
	m.state = desc("fanfold_group_state", "1 for the state that a group is in.", "state")
	m.stalled = prometheus.NewDesc("fanfold_queue_stalled",
		"1 while a queue has ready jobs and idle workers, but delivers far fewer jobs than its limits allow.", []string{"group", "topic"}, nil)
	add(desc("fanfold_group_consumers", "Consumers of a group."),
		func(a *advice.Advice) *float64 { return value(float64(a.Consumers)) })
	add(desc("fanfold_group_consumers_needed", "Consumers that a group should have."),
		func(a *advice.Advice) *float64 { return value(float64(a.Needed)) })
	add(desc("fanfold_group_arriving_per_second", "Records that arrive for a group per second."),
		func(a *advice.Advice) *float64 { return measured(a, a.Arriving) })
	add(desc("fanfold_group_processed_per_second", "Records that a group finishes per second."),
		func(a *advice.Advice) *float64 { return measured(a, a.Processed) })
	add(desc("fanfold_group_waiting_records", "Records that wait for a consumer of a group."),
		func(a *advice.Advice) *float64 { return measured(a, float64(a.Waiting)) })
	add(desc("fanfold_group_partitions_never_committed", "Partitions in which a consumer group has no committed offset, although records arrived minutes ago."),
		func(a *advice.Advice) *float64 { return measured(a, float64(a.NeverCommitted)) })
	add(desc("fanfold_group_oldest_seconds", "Age of the oldest record that a group has not finished with; 0 where there is none."),
		func(a *advice.Advice) *float64 { return measured(a, a.Oldest) })
	add(desc("fanfold_group_processing_seconds", "Average time that a consumer of a group needs to process a record."),
		func(a *advice.Advice) *float64 { return a.Processing })
	add(desc("fanfold_group_processing_p95_seconds", "Time that 95 % of the records of a group do not exceed."),
		func(a *advice.Advice) *float64 { return a.Processing95 })
	reg.MustRegister(m)
}

// Describe names the metrics (prometheus.Collector).
func (m *adviceMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.state
	ch <- m.stalled
	for _, n := range m.numbers {
		ch <- n.desc
	}
}

// Collect reads the metrics (prometheus.Collector).
func (m *adviceMetrics) Collect(ch chan<- prometheus.Metric) {
	all := m.adviser.all()
	detailed := len(all) > 0 && len(all) <= int(m.adviser.host.Settings().MetricsDetailLimit)
	for i := range all {
		m.collectStalls(ch, &all[i], detailed)
	}
	if !detailed {
		return
	}
	for i := range all {
		a := &all[i]
		a.Group = host.MetricLabel(a.Group)
		ch <- prometheus.MustNewConstMetric(m.state, prometheus.GaugeValue, 1, a.Group, a.Type, string(a.State))
		for _, n := range m.numbers {
			if v := n.of(a); v != nil {
				ch <- prometheus.MustNewConstMetric(n.desc, prometheus.GaugeValue, *v, a.Group, a.Type)
			}
		}
	}
}

// collectStalls sends 1 for each stalled queue of a group. If detailed is set, it sends 0 for the others.
func (m *adviceMetrics) collectStalls(ch chan<- prometheus.Metric, a *advice.Advice, detailed bool) {
	byTopic := map[string]float64{}
	if detailed && a.Type == kindShare {
		for _, topic := range a.Topics {
			byTopic[topic] = 0
		}
	}
	for _, stall := range a.Stalls {
		byTopic[stall.Topic] = 1
	}
	for topic, value := range byTopic {
		ch <- prometheus.MustNewConstMetric(m.stalled, prometheus.GaugeValue, value, host.MetricLabel(a.Group), topic)
	}
}
