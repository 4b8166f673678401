package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ElectedLeader is what `cluster rebalance --leaders` tells of a partition.
type ElectedLeader struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int32  `json:"from"`
	To        int32  `json:"to"`
	Result    string `json:"result"` // ElectedLeader or waiting
}

// ledElsewhere reports whether a partition's leader is not its first replica, although that
// one could lead.
func (v *Cluster) ledElsewhere(d kadm.PartitionDetail) bool {
	if len(d.Replicas) == 0 || d.Leader < 0 {
		return false
	}
	preferred := d.Replicas[0]
	return d.Leader != preferred && slices.Contains(d.ISR, preferred) && !v.isDemoted(preferred)
}

// ElectPreferred finds the partitions whose leader is not their first replica. With execute
// it gives the leadership back to that replica.
func ElectPreferred(ctx context.Context, c *Client, execute bool) ([]ElectedLeader, Failures, error) {
	gathering, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	v, err := gatherCluster(gathering, c)
	if err != nil {
		return nil, nil, err
	}
	if err := v.needs(kmsg.ElectLeaders); err != nil {
		return nil, nil, err
	}
	results := []ElectedLeader{}
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		if v.ledElsewhere(d) {
			results = append(results, ElectedLeader{p.Topic, p.Partition, d.Leader, d.Replicas[0], "waiting"})
		}
	})
	var failures Failures
	if execute && len(results) > 0 {
		failures, err = c.elect(ctx, results)
	}
	return results, failures, err
}

// elect asks for elections of the preferred replicas (KIP-460), and notes which were
// successful.
func (c *Client) elect(ctx context.Context, wanted []ElectedLeader) (failures Failures, err error) {
	const doing = "elect leaders"
	req := kmsg.NewPtrElectLeadersRequest()
	req.Topics = []kmsg.ElectLeadersRequestTopic{}
	at := map[TopicPartition]*ElectedLeader{}
	for i := range wanted {
		w := &wanted[i]
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != w.Topic {
			req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: w.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, w.Partition)
		at[TopicPartition{w.Topic, w.Partition}] = w
	}
	kresp, err := c.change(ctx, req)
	if err != nil {
		return failures, c.Explain(ctx, doing, err)
	}
	resp := kresp.(*kmsg.ElectLeadersResponse)
	if err := answerError(doing, resp.ErrorCode, nil); err != nil {
		return failures, err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			part := TopicPartition{t.Topic, p.Partition}
			err := answerError("elect a leader of "+part.String(), p.ErrorCode, p.ErrorMessage)
			if w := at[part]; w != nil && (err == nil || errors.Is(err, kerr.ElectionNotNeeded)) {
				w.Result = "elected"
				continue
			}
			failures.add(err)
		}
	}
	return failures, nil
}
