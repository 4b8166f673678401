package broker

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/node"
)

// MaxPartitionMetrics is the default of metrics.detail.limit: the largest number of partitions that
// have metrics of their own. If there are more, only the sums are shown, because four series for
// each of thousands of partitions would cost more than they help.
const MaxPartitionMetrics = 2000

// partitionCollector reads sizes and offsets of this node's partitions when somebody asks
// for them.
type partitionCollector struct {
	node Node
	most int

	size, start, end, highWatermark *prometheus.Desc
	count, total                    *prometheus.Desc
	open, oldest, undecided         *prometheus.Desc

	mirrors mirrorMetrics
}

// NewPartitionCollector collects size and offsets of each partition on the node, if there
// are not more than most. Zero means MaxPartitionMetrics, and below zero there are only sums.
func NewPartitionCollector(node Node, most int) prometheus.Collector {
	labels := []string{"topic", "partition"}
	desc := func(name, help string, labels []string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &partitionCollector{
		node: node, most: orDefault(most, MaxPartitionMetrics), mirrors: newMirrorMetrics(),
		size:          desc("fanfold_partition_bytes", "Bytes of the partition's segments on this node.", labels),
		start:         desc("fanfold_partition_log_start_offset", "First offset that can be read.", labels),
		end:           desc("fanfold_partition_end_offset", "Offset that the next record gets.", labels),
		highWatermark: desc("fanfold_partition_high_watermark", "Offset below which records are committed.", labels),
		count:         desc("fanfold_partitions", "Partitions that have a replica on this node.", nil),
		total:         desc("fanfold_log_bytes", "Bytes of all segments on this node.", nil),
		open:          desc("fanfold_open_transactions", "Open transactions in the partitions that this node leads; one that writes to several counts in each.", nil),
		oldest:        desc("fanfold_oldest_transaction_seconds", "Age of the oldest of them; 0 where there is none.", nil),
		undecided:     desc("fanfold_partition_undecided_records", "Offsets from the first open transaction on, which readers of committed records do not get yet; only where a transaction is open.", labels),
	}
}

// Describe names the metrics (prometheus.Collector).
func (p *partitionCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{p.size, p.start, p.end, p.highWatermark, p.count, p.total, p.open, p.oldest, p.undecided} {
		ch <- d
	}
	p.mirrors.describe(ch)
}

// Collect reads the metrics (prometheus.Collector).
func (p *partitionCollector) Collect(ch chan<- prometheus.Metric) {
	image := p.node.Image()
	each := image.NumPartitions() <= p.most
	var count, total int64
	var transactions openTransactions
	for t := range image.Topics() {
		for number := range t.Partitions {
			r, err := p.node.Replica(t.ID, int32(number))
			if err != nil {
				continue
			}
			size := r.SizeBytes()
			count++
			total += size
			undecided := transactions.add(r, timeOf(p.node))
			if !each {
				continue
			}
			name := strconv.Itoa(number)
			if undecided > 0 {
				ch <- prometheus.MustNewConstMetric(p.undecided, prometheus.GaugeValue, float64(undecided), t.Name, name)
			}
			ch <- prometheus.MustNewConstMetric(p.size, prometheus.GaugeValue, float64(size), t.Name, name)
			ch <- prometheus.MustNewConstMetric(p.start, prometheus.GaugeValue, float64(r.LogStartOffset()), t.Name, name)
			ch <- prometheus.MustNewConstMetric(p.end, prometheus.GaugeValue, float64(r.EndOffset()), t.Name, name)
			ch <- prometheus.MustNewConstMetric(p.highWatermark, prometheus.GaugeValue, float64(r.HighWatermark()), t.Name, name)
		}
	}
	ch <- prometheus.MustNewConstMetric(p.count, prometheus.GaugeValue, float64(count))
	ch <- prometheus.MustNewConstMetric(p.total, prometheus.GaugeValue, float64(total))
	ch <- prometheus.MustNewConstMetric(p.open, prometheus.GaugeValue, float64(transactions.count))
	ch <- prometheus.MustNewConstMetric(p.oldest, prometheus.GaugeValue, transactions.age.Seconds())
	p.mirrors.collect(p.node, ch)
}

// openTransactions sums up the open transactions of partitions that this node leads.
type openTransactions struct {
	count int
	age   time.Duration // of the oldest
}

// add adds a partition. It returns how many offsets readers of committed records do not get yet.
func (o *openTransactions) add(r Replica, now time.Time) (undecided int64) {
	tr, ok := r.(node.TransactionalReplica)
	if !ok || !r.Serving() {
		return 0
	}
	n, since := tr.OpenTransactions()
	if n == 0 {
		return 0
	}
	o.count += n
	o.age = max(o.age, now.Sub(since))
	return r.HighWatermark() - tr.LastStableOffset()
}
