//go:build ci

package node

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/replication"
)

// placed makes a topic of one partition with one replica, and publishes ten records
// of an hour ago.
func (c *testCluster) placed(name string, on int32) {
	c.t.Helper()
	n := c.node(on)
	cmd, err := cluster.NewCreateTopic(n.Image(), newTopicID(), 1, cluster.TopicSpec{
		Name: name, Partitions: -1, ReplicationFactor: -1, Assignment: []cluster.PartitionReplicas{{Nodes: []int32{on}}},
	}, cluster.Defaults{})
	must(c.t, err)
	_, err = n.Propose(c.t.Context(), cmd)
	must(c.t, err)
	c.eventually("all in sync", c.inSync)
	cl := c.client()
	for range 10 {
		r := &kgo.Record{Topic: name, Value: []byte("x"), Timestamp: time.Now().Add(-time.Hour)}
		must(c.t, cl.ProduceSync(c.t.Context(), r).FirstErr())
	}
}

// A coordinator's metrics have the lag of partitions that are on other nodes. Where
// those do not answer, what is not known is left out, and nothing else.
func TestClusterGroupLag(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		var own int32
		c.eventually("the group has a coordinator that stays", func() error {
			found := adm.FindGroupCoordinators(t.Context(), "g")["g"]
			if found.Err != nil {
				return found.Err
			}
			groups := c.node(1).Image().Topic(offsetsTopic).Partitions
			if own = groups['g'%len(groups)].PreferredLeader(); own != found.NodeID {
				return fmt.Errorf("node %d leads, not %d", found.NodeID, own)
			}
			return nil
		})
		c.eventually("all in sync", c.inSync)
		other := own%3 + 1
		c.placed("near", own)
		c.placed("far", other)
		offsets := kadm.Offsets{}
		for _, topic := range []string{"near", "far"} {
			offsets.AddOffset(topic, 0, 4, -1)
		}
		committed, err := adm.CommitOffsets(t.Context(), "g", offsets)
		must(t, errors.Join(err, committed.Error()))

		reg := c.nodes[own].metrics
		known := []string{
			"kafka_consumergroup_members g",
			"kafka_consumergroup_current_offset g 0 far", "kafka_consumergroup_current_offset_sum g far",
			"kafka_consumergroup_lag g 0 near", "kafka_consumergroup_lag_sum g near", "fanfold_consumergroup_lag_seconds g 0 near",
		}
		asked := []string{"kafka_consumergroup_lag g 0 far", "kafka_consumergroup_lag_sum g far", "fanfold_consumergroup_lag_seconds g 0 far"}
		c.eventually("the lag on both nodes is shown", func() error {
			got := metricValues(t, reg)
			for _, topic := range []string{"near", "far"} {
				lag, sum := got["kafka_consumergroup_lag g 0 "+topic], got["kafka_consumergroup_lag_sum g "+topic]
				if age := got["fanfold_consumergroup_lag_seconds g 0 "+topic]; lag != 6 || sum != 6 || age < 3600 || age > 3700 {
					return fmt.Errorf("%s has a lag of %v, in sum %v, of %v s", topic, lag, sum, age)
				}
			}
			return hasMetrics(got, known, nil)
		})

		far := Position{replication.GroupID{Topic: c.node(other).Image().Topic("far").ID}, 4}
		c.eventually("many positions are answered", func() error { // a busy node may leave out some ages
			many := c.node(own).Backlogs(t.Context(), other, slices.Repeat([]Position{far}, maxPositions+1))
			if len(many) != maxPositions+1 || many[maxPositions] != many[0] || many[0].Lag(4) != 6 {
				return fmt.Errorf("of %d positions %d are answered", maxPositions+1, len(many))
			}
			return nil
		})

		c.stop(other)
		c.eventually("what is not known is left out", func() error { return hasMetrics(metricValues(t, reg), known, asked) })
	})
}

// metricValues are those of a group's metrics, by name and labels.
func metricValues(t *testing.T, reg *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	must(t, err)
	all := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := f.GetName()
			for _, l := range m.GetLabel() {
				name += " " + l.GetValue()
			}
			all[name] = m.GetGauge().GetValue()
		}
	}
	return all
}

// hasMetrics checks that some metrics are there and others are not.
func hasMetrics(got map[string]float64, there, missing []string) error {
	for _, name := range there {
		if _, ok := got[name]; !ok {
			return fmt.Errorf("%s is not shown", name)
		}
	}
	for _, name := range missing {
		if v, ok := got[name]; ok {
			return fmt.Errorf("%s is %v", name, v)
		}
	}
	return nil
}
