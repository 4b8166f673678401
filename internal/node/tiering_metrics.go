package node

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/formats/tierwire"
)

// tieringCollector has the metrics of tiered storage.
type tieringCollector struct{ n *Node }

func (c tieringCollector) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, to) }

func (c tieringCollector) Collect(to chan<- prometheus.Metric) {
	s, f := cmp.Or(c.n.TierStatus(), &tierwire.Status{}), c.n.tiering.Figures()
	add := func(kind prometheus.ValueType, value int64, name, help string) {
		to <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), kind, float64(value))
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	failing := int64(0)
	if s.Problem != "" {
		failing = 1
	}
	add(gauge, failing, "fanfold_tiered_failing", "1 while this node cannot upload, download or delete. fanfold cluster status shows the cause.")
	add(gauge, s.BacklogBytes, "fanfold_tiered_backlog_bytes", "Bytes that wait for their upload, in the partitions that this node leads.")
	add(gauge, s.BacklogMillis/1000, "fanfold_tiered_backlog_seconds", "For how long one of these partitions has had a backlog.")
	add(gauge, s.StoredBytes, "fanfold_tiered_stored_bytes", "Bytes of these partitions in the object store.")
	add(gauge, s.UnfinishedBytes, "fanfold_tiered_unfinished_bytes", "Bytes of them that stay on the disks because of unfinished jobs.")
	add(gauge, f.CacheBytes, "fanfold_tiered_cache_bytes", "Bytes that downloads take of remote.storage.cache.bytes.")
	add(counter, f.UploadedBytes, "fanfold_tiered_uploaded_bytes_total", "Bytes written to the object store.")
	add(counter, f.DownloadedBytes, "fanfold_tiered_downloaded_bytes_total", "Bytes read from the object store.")
	add(counter, f.FailedRequests, "fanfold_tiered_failed_requests_total", "Requests to the object store that have failed.")
}
