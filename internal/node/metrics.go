package node

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/featurelevel"
)

// nodeStats has the metrics of a Node, except those of requests.
type nodeStats struct {
	syncs                                               atomic.Uint64
	syncSeconds                                         prometheus.Histogram
	syncFiles                                           prometheus.Counter
	scrubbed                                            prometheus.Counter
	corruptions                                         prometheus.Counter
	offline                                             prometheus.GaugeFunc
	leaderless, underReplicated, lagSeconds, lagRecords prometheus.GaugeFunc
}

func newNodeStats(reg prometheus.Registerer, n *Node) *nodeStats {
	s := &nodeStats{
		syncSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "fanfold_log_sync_seconds", Help: "Time that one fdatasync took.",
			Buckets: prometheus.ExponentialBuckets(0.00005, 2, 18),
		}),
		syncFiles: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_log_synced_files_total", Help: "Files that were made durable; several by one sync of the write-ahead log count each.",
		}),
		scrubbed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_log_scrubbed_bytes_total", Help: "Bytes that the scrubber has read and checked.",
		}),
		corruptions: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_log_corruptions_total", Help: "Damage that the scrubber found in stored data.",
		}),
	}
	s.offline = prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_partitions_offline", Help: "Replicas of this node that take no writes because of an error.",
	}, func() float64 { return float64(n.offlineReplicas()) })
	s.leaderless = prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_partitions_without_leader", Help: "Partitions of the cluster whose leader this node does not hear from, or does not know.",
	}, func() float64 {
		if !n.hasMetadata.Load() { // the node is still waiting for the metadata, and 0 would end a true alert
			return math.NaN()
		}
		return float64(n.leaderless())
	})
	s.underReplicated = prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_partitions_under_replicated", Help: "Partitions led by this node of which not all replicas are in sync.",
	}, func() float64 { count, _, _ := n.replicationLag(); return float64(count) })
	s.lagSeconds = prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_replication_lag_seconds", Help: "How long ago the follower that is furthest behind had everything, of the partitions led by this node.",
	}, func() float64 { _, lag, _ := n.replicationLag(); return lag.Seconds() })
	s.lagRecords = prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_replication_lag_records", Help: "Records that the follower furthest behind lacks, of the partitions led by this node.",
	}, func() float64 { _, _, records := n.replicationLag(); return float64(records) })
	tooFew := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_partitions_under_min_insync", Help: "Partitions led by this node that refuse writes with acks=all, because too few replicas are in sync.",
	}, func() float64 { return float64(n.underMinInSync()) })
	level := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_cluster_feature_level", Help: "Level of behaviour that all nodes of the cluster have agreed upon; 0 before this node is of one.",
	}, func() float64 { return float64(n.machine.Image().FeatureLevel()) })
	pending := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_cluster_finalization_pending", Help: "1 if all nodes are upgraded and the feature level is held until fanfold cluster finalize, otherwise 0.",
	}, func() float64 {
		if featurelevel.Of(n.machine.Image()).FinalizationPending() {
			return 1
		}
		return 0
	})
	if reg != nil {
		reg.MustRegister(level, pending, tooFew, s.syncSeconds, s.syncFiles, s.scrubbed, s.corruptions, s.offline,
			s.leaderless, s.underReplicated, s.lagSeconds, s.lagRecords, riskCollector{n})
	}
	return s
}

// leaderless counts the cluster's partitions whose leader is not heard from.
func (n *Node) leaderless() int {
	count := 0
	for t := range n.machine.Image().Topics() {
		for number := range t.Partitions {
			if l := n.Leader(t.ID, int32(number)); l.Node < 0 || !n.Alive(l.Node) {
				count++
			}
		}
	}
	return count
}

// underMinInSync counts the partitions that this node leads and that have fewer replicas in sync than a write needs.
func (n *Node) underMinInSync() int {
	count := 0
	n.eachReplica(func(r *localReplica) {
		if _, leads := r.group.Replicas(); leads && len(n.Leader(r.topic, r.number).InSync) < r.part.MinInSync() {
			count++
		}
	})
	return count
}

// replicationLag counts the partitions that this node leads and that have a replica that is
// not in sync. It also returns how far the last follower is behind.
func (n *Node) replicationLag() (partitions int, lag time.Duration, records int64) {
	now := time.Now()
	n.eachReplica(func(r *localReplica) {
		list, leads := r.group.Replicas()
		if !leads || len(list) < 2 {
			return
		}
		if l := n.Leader(r.topic, r.number); len(l.InSync) < len(list) {
			partitions++
		}
		end := r.part.EndOffset()
		for _, m := range list {
			if m.Offset < 0 || m.Offset >= end {
				continue
			}
			records = max(records, end-m.Offset)
			if !m.CaughtUp.IsZero() {
				lag = max(lag, now.Sub(m.CaughtUp))
			}
		}
	})
	return partitions, lag, records
}

func (s *nodeStats) synced(d time.Duration, files int) {
	s.syncs.Add(1)
	s.syncSeconds.Observe(d.Seconds())
	s.syncFiles.Add(float64(files))
}

// offlineReplicas counts the replicas that take no writes because of an error.
func (n *Node) offlineReplicas() int {
	count := 0
	for t := range n.replicas.all {
		for _, r := range t.replicas {
			if r != nil && r.offline() {
				count++
			}
		}
	}
	return count
}
