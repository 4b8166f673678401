package cuts

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
)

var (
	ageMetric  = prometheus.NewDesc("fanfold_backup_age_seconds", "Age of the cluster's newest whole backup; -1 if it has had none.", nil, nil)
	keptMetric = prometheus.NewDesc("fanfold_backups_running", "Backups for which this node keeps files.", nil, nil)
	heldMetric = prometheus.NewDesc("fanfold_cluster_held", "1 if the cluster was restored or put on hold, and nobody has resumed it.", nil, nil)
)

type collector struct{ s *Service }

func (collector) Describe(to chan<- *prometheus.Desc) {
	to <- ageMetric
	to <- keptMetric
	to <- heldMetric
}

func (c collector) Collect(to chan<- prometheus.Metric) {
	if c.s.host.Started() == nil {
		return
	}
	image, age, held := c.s.node.Image(), -1.0, 0.0
	if last, exists := c.s.backupAge(); exists {
		age = last.Seconds()
	}
	if image.Hold() != cluster.NoHold {
		held = 1
	}
	c.s.mu.Lock()
	kept := len(c.s.mu.kept)
	c.s.mu.Unlock()
	to <- prometheus.MustNewConstMetric(ageMetric, prometheus.GaugeValue, age)
	to <- prometheus.MustNewConstMetric(keptMetric, prometheus.GaugeValue, float64(kept))
	to <- prometheus.MustNewConstMetric(heldMetric, prometheus.GaugeValue, held)
}
