package broker

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// mirrorMetrics shows what the metadata has of mirrors. They are the broker's metrics and not the command's, so that
// they also tell of a command that does not run.
type mirrorMetrics struct{ lag, behind, problems, lost, groups, tombstones *prometheus.Desc }

func newMirrorMetrics() mirrorMetrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"topic"}, nil)
	}
	return mirrorMetrics{
		lag:        desc("fanfold_mirror_lag_records", "Offsets below the source's high watermarks that were not copied at the mirror's last report."),
		behind:     desc("fanfold_mirror_behind_seconds", "Time since the copy last had all that the source had. It also grows while no mirror runs."),
		problems:   desc("fanfold_mirror_problems", "Problems in the mirror's last report, with the chosen topics that cannot be mirrored."),
		lost:       desc("fanfold_mirror_lost_records_total", "Offsets that the source deleted before they were copied."),
		groups:     desc("fanfold_mirror_failing_groups", "Groups whose offsets cannot be copied, or that read in both clusters."),
		tombstones: desc("fanfold_mirror_missed_tombstones", "1 if the copy may have keys that were deleted at the source."),
	}
}

func (m *mirrorMetrics) describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.lag, m.behind, m.problems, m.lost, m.groups, m.tombstones} {
		ch <- d
	}
}

// collect has series only on the metadata's leader, so that a sum over nodes counts each mirror once.
func (m *mirrorMetrics) collect(node Node, ch chan<- prometheus.Metric) {
	if node.Controller() != node.NodeID() {
		return
	}
	now := timeOf(node).UnixMilli()
	for key, d := range node.Image().Definitions(mirrorwire.StatePrefix) {
		s, err := mirrorwire.ParseState(d.Value)
		_, running := s.Silence(now)
		if err != nil || s.Promoted() && !running {
			continue
		}
		topic := strings.TrimPrefix(key, mirrorwire.StatePrefix)
		ch <- prometheus.MustNewConstMetric(m.problems, prometheus.GaugeValue, float64(len(s.Progress.Problems)+len(s.Progress.Left)), topic)
		ch <- prometheus.MustNewConstMetric(m.groups, prometheus.GaugeValue, failingGroups(s.Progress.Groups), topic)
		if !s.Promoted() {
			missed := 0.0
			if s.MissedTombstones {
				missed = 1
			}
			ch <- prometheus.MustNewConstMetric(m.tombstones, prometheus.GaugeValue, missed, topic)
			ch <- prometheus.MustNewConstMetric(m.lag, prometheus.GaugeValue, float64(s.Progress.Lag), topic)
			ch <- prometheus.MustNewConstMetric(m.behind, prometheus.GaugeValue, s.Behind(now).Seconds(), topic)
		}
		if !s.Promoted() && s.Configs[setting.DeleteFinished] != "true" { // finished jobs are no loss
			ch <- prometheus.MustNewConstMetric(m.lost, prometheus.CounterValue, float64(s.Lost), topic)
		}
	}
}

func failingGroups(groups []mirrorwire.Group) (count float64) {
	for _, g := range groups {
		if g.State == mirrorwire.Failing || g.State == mirrorwire.Both {
			count++
		}
	}
	return count
}
