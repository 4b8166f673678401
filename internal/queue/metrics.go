package queue

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// shareMetrics has the metrics of share groups, for the partitions that this node leads.
// Reading them does not take longer if more records wait.
type shareMetrics struct {
	srv *Service

	priority *prometheus.Desc

	records, oldest, delivered, ended, work, kept *prometheus.Desc
	limited, retrying, duplicates                 *prometheus.Desc
	spared, sparedFrom                            *prometheus.Desc
	removed, replaced, dropped, refused, deleted  *prometheus.Desc
}

func registerShareMetrics(reg prometheus.Registerer, s *Service) {
	if reg == nil {
		return
	}
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	reg.MustRegister(&shareMetrics{
		srv: s,
		records: desc("fanfold_share_records", "Records of a topic that a share group has not finished with, in partitions that this node leads: ready, locked, delayed, blocked by their key or an open transaction, or dead and not in the dead-letter topic yet.",
			"group", "topic", "state"),
		priority:   desc("fanfold_share_next_priority", "The highest priority among the ready records of a share group, while that is above 0. Ready records with a lower one wait.", "group", "topic"),
		oldest:     desc("fanfold_share_oldest_seconds", "Age of the oldest record that a share group has not finished with, by its batch's timestamp; 0 where there is none.", "group", "topic"),
		delivered:  desc("fanfold_share_deliveries_total", "Deliveries of records to members of a share group.", "group", "topic"),
		ended:      desc("fanfold_share_ended_total", "Deliveries that have ended, by what ended them.", "group", "topic", "how"),
		removed:    desc("fanfold_share_removed_total", "Records that a rule of the queue has removed before a worker finished them, by the rule.", "group", "topic", "why"),
		replaced:   desc("fanfold_share_replaced_total", "Waiting records that a newer record with the same key has replaced.", "group", "topic"),
		dropped:    desc("fanfold_share_dropped_total", "Unfinished records that a rule of the queue, retention or DeleteRecords has removed without a dead letter.", "group", "topic"),
		deleted:    desc("fanfold_share_deleted_total", "Unfinished records that retention or DeleteRecords has removed from the log.", "group", "topic"),
		refused:    desc("fanfold_share_refused_total", "Records that were not stored because the queue was full.", "group", "topic"),
		work:       desc("fanfold_share_work_seconds", "Time from when a record was delivered to when it was acknowledged.", "group", "topic"),
		limited:    desc("fanfold_share_limited_records", "Ready records that wait for a limit of rate or concurrency.", "group", "topic"),
		retrying:   desc("fanfold_share_retrying_records", "Delayed records that wait for a retry after an unsuccessful attempt.", "group", "topic"),
		duplicates: desc("fanfold_share_duplicates_total", "Records that were not delivered because another one has their id.", "group", "topic"),
		spared:     desc("fanfold_share_spared_bytes", "About how many bytes of finished records stay on disk only because a share group has not finished with an earlier one.", "group", "topic", "partition"),
		sparedFrom: desc("fanfold_share_spared_from_offset", "The offset of the oldest unfinished record, which keeps these bytes.", "group", "topic", "partition"),
		kept:       desc("fanfold_retention_spared_bytes", "Bytes that retention leaves there since a share group has not finished with them."),
	})
}

// Describe names the metrics (prometheus.Collector).
func (m *shareMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.priority, m.records, m.limited, m.retrying, m.duplicates, m.oldest, m.delivered, m.ended, m.work, m.kept, m.spared, m.sparedFrom, m.removed, m.replaced, m.dropped, m.refused, m.deleted} {
		ch <- d
	}
}

// Collect reads the metrics (prometheus.Collector).
func (m *shareMetrics) Collect(ch chan<- prometheus.Metric) {
	if m.srv.host.Started() == nil {
		return // the server does not serve yet
	}
	ch <- prometheus.MustNewConstMetric(m.kept, prometheus.GaugeValue, float64(m.srv.Retention.KeptBytes()))
	most := int(m.srv.host.Settings().MetricsDetailLimit) // above it there is one sum for all, without names
	each := m.srv.Hub.Len() <= most
	all, gone := m.srv.Hub.Stats(each)
	image := m.srv.node.Image()
	if !each || len(all) > most {
		sum := sharehub.Stats{Counters: gone}
		measured, whole := false, true
		for q, s := range all {
			whole = whole && m.allLed(image.TopicByID(q.Topic))
			measured = measured || len(s.Partitions) > 0
			sum.Ready += s.Ready
			sum.Locked += s.Locked
			sum.Delayed += s.Delayed
			sum.Retrying += s.Retrying
			sum.Blocked += s.Blocked
			sum.Dead += s.Dead
			sum.Limited += s.Limited
			sum.SparedBytes += s.SparedBytes
			sum.Priority = max(sum.Priority, s.Priority)
			sum.Add(&s.Counters)
		}
		if sum.SparedBytes > 0 {
			ch <- prometheus.MustNewConstMetric(m.spared, prometheus.GaugeValue, float64(sum.SparedBytes), "", "", "")
		}
		if measured {
			m.collectGauges(ch, "", "", &sum, whole)
		}
		m.collectCounters(ch, "", "", &sum)
		return
	}
	for q, s := range all {
		t := image.TopicByID(q.Topic)
		if t == nil {
			continue // the topic is deleted
		}
		group := host.MetricLabel(q.Group)
		if len(s.Partitions) > 0 {
			m.collectGauges(ch, group, t.Name, s, m.allLed(t))
		}
		m.collectCounters(ch, group, t.Name, s)
	}
}

// allLed reports whether each partition of a topic has a leader that is up. t may be nil.
func (m *shareMetrics) allLed(t *cluster.Topic) bool {
	for p := 0; t != nil && p < len(t.Partitions); p++ {
		if leader := m.srv.node.Leader(t.ID, int32(p)).Node; leader < 0 || leader != m.srv.node.NodeID() && !m.srv.node.Alive(leader) {
			return false
		}
	}
	return true
}

// collectGauges sends the backlog. A node that has measured no partition must not call it, because during an outage
// its zeros would look like an empty queue.
//
// Queries add up the counts of all nodes. So every node leaves its counts out unless whole says that some node reports
// each partition, and the sum is then absent instead of too low.
func (m *shareMetrics) collectGauges(ch chan<- prometheus.Metric, group, topic string, s *sharehub.Stats, whole bool) {
	if whole {
		for state, n := range map[string]int64{"ready": s.Ready, "locked": s.Locked, "delayed": s.Delayed, "blocked": s.Blocked, "dead": s.Dead} {
			ch <- prometheus.MustNewConstMetric(m.records, prometheus.GaugeValue, float64(n), group, topic, state)
		}
		ch <- prometheus.MustNewConstMetric(m.retrying, prometheus.GaugeValue, float64(s.Retrying), group, topic)
		if s.Limited > 0 {
			ch <- prometheus.MustNewConstMetric(m.limited, prometheus.GaugeValue, float64(s.Limited), group, topic)
		}
	}
	if s.Priority > 0 {
		ch <- prometheus.MustNewConstMetric(m.priority, prometheus.GaugeValue, float64(s.Priority), group, topic)
	}
	for number, job := range s.Spared {
		partition := strconv.Itoa(int(number))
		ch <- prometheus.MustNewConstMetric(m.spared, prometheus.GaugeValue, float64(job.Bytes), group, topic, partition)
		ch <- prometheus.MustNewConstMetric(m.sparedFrom, prometheus.GaugeValue, float64(job.Offset), group, topic, partition)
	}
	ch <- prometheus.MustNewConstMetric(m.oldest, prometheus.GaugeValue, s.Age(m.srv.host.Now()).Seconds(), group, topic)
}

// collectCounters sends the totals, which a node keeps after it has lost the leadership.
func (m *shareMetrics) collectCounters(ch chan<- prometheus.Metric, group, topic string, s *sharehub.Stats) {
	if s.Replaced > 0 {
		ch <- prometheus.MustNewConstMetric(m.replaced, prometheus.CounterValue, float64(s.Replaced), group, topic)
	}
	if s.Duplicates > 0 {
		ch <- prometheus.MustNewConstMetric(m.duplicates, prometheus.CounterValue, float64(s.Duplicates), group, topic)
	}
	ch <- prometheus.MustNewConstMetric(m.delivered, prometheus.CounterValue, float64(s.Delivered), group, topic)
	for how, n := range map[string]int64{
		"accepted": s.Accepted, "released": s.Released, "rejected": s.Rejected, "timed out": s.TimedOut, "member left": s.Left,
		"not started": s.Returned, "snoozed": s.Snoozes, "ran too long": s.Overran, "cancelled": s.Cancelled,
	} {
		ch <- prometheus.MustNewConstMetric(m.ended, prometheus.CounterValue, float64(n), group, topic, how)
	}
	ch <- prometheus.MustNewConstMetric(m.removed, prometheus.CounterValue, float64(s.Expired), group, topic, "expired")
	ch <- prometheus.MustNewConstMetric(m.removed, prometheus.CounterValue, float64(s.Overflowed), group, topic, "overflow")
	ch <- prometheus.MustNewConstMetric(m.refused, prometheus.CounterValue, float64(s.Refused), group, topic)
	ch <- prometheus.MustNewConstMetric(m.dropped, prometheus.CounterValue, float64(s.Dropped+s.Deleted), group, topic)
	ch <- prometheus.MustNewConstMetric(m.deleted, prometheus.CounterValue, float64(s.Deleted), group, topic)
	buckets, count := map[float64]uint64{}, uint64(0)
	for i, n := range s.Work {
		if count += uint64(n); i < len(share.WorkBounds) {
			buckets[share.WorkBounds[i]] = count
		}
	}
	ch <- prometheus.MustNewConstHistogram(m.work, count, s.WorkSeconds, buckets, group, topic)
}
