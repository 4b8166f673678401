package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

var errCannotReplace = errors.New("replacing a node needs Fanfold 0.5 or later; use a new node, and: fanfold cluster decommission")

// Replacement is the state of a node whose disk is lost.
type Replacement struct {
	Node     int32 `json:"node"`
	Up       bool  `json:"up"`
	Replicas int   `json:"replicas"`
	InSync   int   `json:"replicas_in_sync"`
	Bytes    int64 `json:"bytes"` // of its replicas, by their size on the other nodes
	Executed bool  `json:"executed"`
}

// PlanReplacement returns what a node would have to copy. The broker checks again in Execute.
func PlanReplacement(ctx context.Context, c *Client, id int32) (*Replacement, error) {
	v, err := gatherForPlan(ctx, c)
	switch {
	case err != nil:
		return nil, err
	case v.node(id) == nil:
		return nil, fmt.Errorf("the cluster has no node %d: its nodes are %s", id, JoinIDs(v.nodeIDs()))
	case v.up(id):
		return nil, fmt.Errorf("node %d is up: stop it before you give up its data; if it was replaced already, see: fanfold cluster status", id)
	}
	v.gatherOutages(ctx, c)
	if cause := v.node(id).Outage; cause != "" {
		return nil, fmt.Errorf("node %d is running, although it is out of service, because %s: see the remedy with: fanfold cluster status; if its data is lost, stop it first", id, cause)
	}
	if stuck := partitionsOf(v.safety().Without(id).Stopped); len(stuck) > 0 {
		return nil, fmt.Errorf("there is no majority without node %d for %s, so it may have the only copy of records: start the nodes that can run, or see: fanfold cluster recover",
			id, namePartitions(stuck))
	}
	r := &Replacement{Node: id}
	r.measure(v)
	return r, nil
}

// measure counts the node's replicas, and returns those that have caught up.
func (r *Replacement) measure(v *Cluster) (caughtUp []TopicPartition) {
	*r = Replacement{Node: r.Node, Up: v.up(r.Node), Executed: r.Executed}
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		if !slices.Contains(d.Replicas, r.Node) {
			return
		}
		size, _ := v.size(p)
		r.Replicas++
		r.Bytes += size
		if slices.Contains(d.ISR, r.Node) {
			caughtUp = append(caughtUp, p)
		}
	})
	return caughtUp
}

// Execute gives up the node's data directory, so that the node can join with an empty one.
func (r *Replacement) Execute(ctx context.Context, c *Client) error {
	doing := fmt.Sprintf("replace node %d", r.Node)
	// Apache Kafka would take the request for a removal of the node. It does not answer this tag either.
	probe := kmsg.NewPtrMetadataRequest()
	queuewire.AskAllTopics(&probe.UnknownTags)
	kresp, err := c.askAny(ctx, probe)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	if _, _, told := topicsInMetadata(kresp); !told {
		return errCannotReplace
	}
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = r.Node
	queuewire.SetReplace(&req.UnknownTags)
	err = c.acrossElections(ctx, func() error {
		kresp, err := c.change(ctx, req)
		if err != nil {
			return c.Explain(ctx, doing, err)
		}
		resp := kresp.(*kmsg.UnregisterBrokerResponse)
		return answerError(doing, resp.ErrorCode, resp.ErrorMessage)
	})
	r.Executed = err == nil
	return err
}

// Refresh asks how far the node has come. A replica counts when it has taken over the lost one's vote.
func (r *Replacement) Refresh(ctx context.Context, c *Client) error {
	v, err := gatherForPlan(ctx, c)
	if err != nil {
		return err
	}
	quorums, _ := v.gatherQuorums(ctx, c, r.measure(v))
	for p, q := range quorums {
		if _, votes, _ := q.member(r.Node); votes && len(q.observers) == 0 && len(q.voters) == len(v.target(p)) {
			r.InSync++
		}
	}
	return nil
}
