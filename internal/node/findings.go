package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/finding"
)

// Findings returns the registry to which every service of this node adds its source of findings.
func (n *Node) Findings() *finding.Registry { return n.findings }

// addFindingSources registers the node's own services, once they are open.
func (n *Node) addFindingSources() {
	n.findings.Add(finding.Source{Name: finding.Disk, Check: n.diskFindings})
	n.findings.Add(finding.Source{Name: finding.Tiered, Check: func() []finding.Finding { return n.TierStatus().Findings() }})
}

func (n *Node) diskFindings() (found []finding.Finding) {
	for _, d := range n.LogDirs() {
		name := "its disk"
		if d.Path != n.opts.DataDir {
			name += " at " + d.Path
		}
		found = append(found, finding.OfDisk(name, d.TotalBytes, d.UsableBytes, d.Err)...)
	}
	return found
}

var findingsDesc = prometheus.NewDesc("fanfold_findings",
	"Findings that this node reports, by source and severity. fanfold cluster status lists them.", []string{"source", "severity"}, nil)

// collectFindings also sends the counts that are 0, so that every series exists before it is needed.
func (n *Node) collectFindings(ch chan<- prometheus.Metric, found []finding.Finding) {
	for _, source := range n.findings.Sources() {
		counts := map[finding.Severity]float64{}
		for _, f := range found {
			if f.Source == source {
				counts[f.Severity]++
			}
		}
		for _, severity := range finding.Severities {
			ch <- prometheus.MustNewConstMetric(findingsDesc, prometheus.GaugeValue, counts[severity], source, string(severity))
		}
	}
}
