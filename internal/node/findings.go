package node

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Findings returns the registry to which every service of this node adds its source of findings.
func (n *Node) Findings() *finding.Registry { return n.findings }

// addFindingSources registers the node's own services, once they are open.
func (n *Node) addFindingSources() {
	n.findings.Add(finding.Source{Name: finding.Disk, Check: n.diskFindings})
	n.findings.Add(finding.Source{Name: finding.Service, Check: n.serviceFindings})
	n.findings.Add(finding.Source{Name: finding.Demotion, Check: n.demotionFindings})
	n.findings.Add(finding.Source{Name: finding.Metadata, Check: n.metadataFindings})
	n.findings.Add(finding.Source{Name: finding.Tiered, Check: func() []finding.Finding { return n.TierStatus().Findings() }})
}

// serviceFindings reports an outage, and disks that hang or fail without one. Unlike diskFindings, it does not touch
// the disk, so it still responds while that hangs.
func (n *Node) serviceFindings() []finding.Finding {
	f := finding.Finding{Severity: finding.Problem, Fix: "check the node's disks and its log; see docs/operation/disks.md"}
	var s healthState
	if h := n.health.Load(); h != nil {
		s = *h.state.Load()
	}
	hanging, longest := n.raft.Internal().HangingWrites()
	switch {
	case s.outage != nil:
		f = finding.OfOutage(n.NodeID(), s.outage.Error())
	case s.fault == raftextra.DiskHangs && hanging > 0, s.fault == raftextra.DiskFails:
		f.What = faultText[s.fault].Error()
	case hanging > 0:
		f.What = fmt.Sprintf("a disk does not respond: writes of %s have been waiting for up to %v", units.Plural(int64(hanging), "replica"), longest.Round(time.Second))
	default:
		return nil
	}
	if s.detail != nil {
		f.What += " (" + s.detail.Error() + ")"
	}
	return []finding.Finding{f}
}

// metadataFindings reports a metadata store that is offline. The node then learns of no changes, and has no vote.
func (n *Node) metadataFindings() []finding.Finding {
	err := n.metadata.Internal().Failure()
	if err == nil || n.health.Load().Withdrawn() { // serviceFindings then has the error
		return nil
	}
	f := finding.Finding{
		Severity: finding.Problem,
		What:     fmt.Sprintf("its metadata store is offline, so it does not follow changes of topics, queues and users (%v)", err),
		Fix:      "check the node's disk and its log; see docs/operation/disks.md",
	}
	if isFull(err) {
		f.Fix = "free some space on its disk; see docs/operation/disks.md"
	}
	return []finding.Finding{f}
}

func (n *Node) diskFindings() (found []finding.Finding) {
	for _, d := range n.LogDirs() {
		name := "its disk"
		if d.Path != n.opts.DataDir {
			name += " at " + d.Path
		}
		found = append(found, finding.OfDisk(name, d.TotalBytes, d.UsableBytes, d.Err)...)
	}
	if len(found) == 0 { // a read-only or broken disk still reports its free space
		found = finding.OfDisk("its disk", -1, -1, n.writeFailure())
	}
	return append(found, n.damageFindings()...)
}

// damageFindings reports damage that no other replica can repair.
func (n *Node) damageFindings() []finding.Finding {
	var damaged int64
	var cause error
	n.eachReplica(func(r *localReplica) {
		if err := r.damaged.Load(); err != nil && n.Lost(r.topic, r.number) != nil {
			damaged++
			cause = *err
		}
	})
	if damaged == 0 {
		return nil
	}
	return []finding.Finding{{
		Severity: finding.Problem,
		What:     fmt.Sprintf("it has the only replica of %s with damaged records, at which readers stop (%v)", units.Plural(damaged, "partition"), cause),
		Fix: `see docs/operation/disks.md, "Damage without other replicas". A queue can continue without the damaged jobs: ` +
			"while its workers wait, fanfold queue describe shows the fanfold queue purge command for exactly those jobs",
	}}
}

// checkDataDir notices a volume that was unmounted. Its mount point stays, and has free space.
func (n *Node) checkDataDir() error {
	names, err := n.opts.FS.List(n.opts.DataDir)
	if err == nil && !slices.Contains(names, dataDirFile) {
		return fmt.Errorf("%s no longer has %s, so it is not the data directory that the node started with", n.opts.DataDir, dataDirFile)
	}
	return err
}

// writeFailure returns an error if replicas are offline because their files cannot be written. Damaged or missing files
// do not count, because they affect only their own partition.
func (n *Node) writeFailure() error {
	var offline int64
	var cause error
	n.eachReplica(func(r *localReplica) {
		if err, ofFile := errors.AsType[*fs.PathError](r.part.Offline()); ofFile && !errors.Is(err, fs.ErrNotExist) {
			offline++
			cause = err.Err
		}
	})
	if offline == 0 {
		return nil
	}
	return fmt.Errorf("%s cannot be written: %w", units.Plural(offline, "replica"), cause)
}

var findingsDesc = prometheus.NewDesc("fanfold_findings",
	"Findings that this node reports, by source and severity. fanfold cluster status lists them.", []string{"source", "severity"}, nil)

// collectFindings also sends the counts that are 0, so that every series exists before it is needed.
func (n *Node) collectFindings(ch chan<- prometheus.Metric, found []finding.Finding) {
	collectGroupWarnings(ch, found)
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

var groupWarningDesc = prometheus.NewDesc("fanfold_group_warning",
	"1 while this node reports a warning about a queue or group. Healthy queues have no series.", []string{"source", "group", "topic"}, nil)

// collectGroupWarnings lets alerts name the queue of a finding. It ignores metrics.detail.limit, because only
// queues in trouble have a series.
func collectGroupWarnings(ch chan<- prometheus.Metric, found []finding.Finding) {
	series := map[[3]string]bool{}
	for _, f := range found {
		if f.Severity != finding.Warning || f.Group == "" {
			continue
		}
		if !utf8.ValidString(f.Group) { // Prometheus refuses such a label
			f.Group = strconv.QuoteToASCII(f.Group)
		}
		series[[3]string{f.Source, f.Group, f.Topic}] = true
	}
	for labels := range series {
		ch <- prometheus.MustNewConstMetric(groupWarningDesc, prometheus.GaugeValue, 1, labels[:]...)
	}
}
