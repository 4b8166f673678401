//go:build ci

package broker

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/queue/share"
)

func TestShareMetrics(t *testing.T) {
	node := newTestNode(t)
	node.static["share.coordinator.state.topic.num.partitions"] = "1"
	topic, reg := node.topic("jobs", 1, nil), prometheus.NewRegistry()
	s := testServer(t, node, Config{Registerer: reg})
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d", "e")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	a.fetchSome(3)
	a.fetch(0, accept(0, 1))
	all, err := reg.Gather()
	must(t, err)
	got := map[string]float64{}
	for _, f := range all {
		for _, m := range f.GetMetric() {
			name := strings.TrimPrefix(f.GetName(), "fanfold_share_")
			for _, l := range m.GetLabel() {
				name += " " + l.GetValue()
			}
			got[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	for name, want := range map[string]float64{
		"deliveries_total workers jobs": 3, "ended_total workers accepted jobs": 2, "ended_total workers timed out jobs": 0,
		"records workers ready jobs": 2, "records workers locked jobs": 1, "records workers dead jobs": 0,
	} {
		if n, ok := got[name]; !ok || n != want {
			t.Errorf("%s: %v, %v; want %v", name, n, ok, want)
		}
	}
	seen := 0
	for _, f := range all {
		switch f.GetName() {
		case "fanfold_share_work_seconds":
			if n := f.GetMetric()[0].GetHistogram().GetSampleCount(); n != 2 {
				t.Errorf("the work of %d records was measured", n)
			}
			seen++
		case "fanfold_share_oldest_seconds":
			if age := f.GetMetric()[0].GetGauge().GetValue(); age < 1e7 { // of a batch of 2023
				t.Errorf("the oldest record is %v seconds old", age)
			}
			seen++
		}
	}
	if seen != 2 {
		t.Errorf("%d of 2 metrics are there", seen)
	}
}

// During an outage, zeros would look like an empty queue.
func TestFormerLeaderReportsNoBacklog(t *testing.T) {
	for _, limit := range []string{"0", "1"} {
		node := newTestNode(t)
		node.static["share.coordinator.state.topic.num.partitions"] = "1"
		node.static["metrics.detail.limit"] = limit
		topic := node.topic("jobs", 1, nil)
		reg := prometheus.NewRegistry()
		s := testServer(t, node, Config{Registerer: reg})
		beginEarliest(t, s)
		wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b")))).ErrorCode, nil)
		(&sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}).fetchSome(1)

		node.replica("jobs", 0).setEpoch(1, false)
		s.queues.Hub.Reset(share.Key{Group: "workers", Topic: topic.ID})
		all, err := reg.Gather()
		must(t, err)
		reported := map[string]bool{}
		for _, f := range all {
			reported[strings.TrimPrefix(f.GetName(), "fanfold_share_")] = true
		}
		for name, want := range map[string]bool{"records": false, "retrying_records": false, "oldest_seconds": false, "deliveries_total": true} {
			if reported[name] != want {
				t.Errorf("limit %s: %s is reported: %v, want %v", limit, name, reported[name], want)
			}
		}
	}
}

func TestMetricsDetailLimit(t *testing.T) {
	for limit, named := range map[string]bool{"0": false, "1": true} {
		node := newTestNode(t)
		node.static["share.coordinator.state.topic.num.partitions"], node.static["metrics.detail.limit"] = "1", limit
		topic, reg := node.topic("jobs", 1, nil), prometheus.NewRegistry()
		s := testServer(t, node, Config{Registerer: reg})
		beginEarliest(t, s)
		wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a")))).ErrorCode, nil)
		(&sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}).fetchSome(1)
		all, err := reg.Gather()
		must(t, err)
		var series []string
		for _, f := range all {
			if f.GetName() == "fanfold_share_deliveries_total" {
				series = append(series, f.String())
			}
		}
		if len(series) != 1 || strings.Contains(series[0], "jobs") != named {
			t.Errorf("limit %s: %q", limit, series)
		}
	}
}
