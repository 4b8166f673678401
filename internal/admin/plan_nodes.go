package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/plan"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// take adds the moves of a planner.
func (p *Plan) take(moves []plan.Move, err error) error {
	for _, m := range moves {
		p.add(TopicPartition{m.Topic, m.Partition}, m.To)
	}
	return err
}

// PlanAdd plans to give nodes their share of the replicas.
func PlanAdd(ctx context.Context, c *Client, ids []int32) (*Plan, error) {
	v, err := gatherForPlan(ctx, c)
	if err != nil {
		return nil, err
	}
	p := &Plan{view: v, resumes: movesOfNodes(ids...), About: v.gatherQueues(ctx, c)}
	var kept []int32
	for _, id := range ids {
		n := v.node(id)
		if n == nil {
			return nil, fmt.Errorf("the cluster has no node %d (its nodes are %s); start it first, with the cluster's seeds: fanfold serve --node-id %d --peer-listen … --seeds …", id, JoinIDs(v.nodeIDs()), id)
		}
		if n.draining() {
			kept = append(kept, id)
			p.About = append(p.About, fmt.Sprintf("Node %d was being emptied, and is kept after all.", id))
			n.Draining = nil
		}
	}
	if len(kept) > 0 {
		p.before = func(ctx context.Context) error {
			for _, id := range kept {
				if err := c.setDraining(ctx, id, false); err != nil {
					return err
				}
			}
			return nil
		}
	}
	p.About = append(p.About, v.queueStateLimit()...)
	err = p.take(plan.Add(v.layout(), ids))
	p.noteDisks()
	return p, err
}

// shareStateTopic has the state of all queues.
const shareStateTopic = "__share_group_state"

// queueStateLimit returns a note if the state of the queues cannot be spread over all nodes. Its topic got its
// partitions when the first queue was used, and cannot get more, because a queue's name decides the partition.
func (v *Cluster) queueStateLimit() []string {
	partitions := len(v.topics[shareStateTopic].Partitions)
	if partitions == 0 || partitions >= len(v.nodes) {
		return nil
	}
	return []string{fmt.Sprintf("The state of all queues stays in %s, so at most %d of the %d nodes will store acknowledgements as leaders. See \"Growing\" in docs/operation/clusters.md.",
		units.Plural(int64(partitions), "partition"), partitions, len(v.nodes))}
}

// setDraining sets whether a node is being emptied. It asks the node itself.
func (c *Client) setDraining(ctx context.Context, id int32, draining bool) error {
	ask := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) { return c.ask(ctx, id, req) }
	return c.setNodeFlag(ctx, id, drainingConfig, draining, ask)
}

// setNodeFlag sets a node's boolean config to true, or removes it.
func (c *Client) setNodeFlag(ctx context.Context, id int32, name string, on bool, ask func(context.Context, kmsg.Request) (kmsg.Response, error)) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id))
	config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	config.Name, config.Op = name, kmsg.IncrementalAlterConfigOpDelete
	if on {
		config.Op, config.Value = kmsg.IncrementalAlterConfigOpSet, kmsg.StringPtr("true")
	}
	r.Configs = append(r.Configs, config)
	req.Resources = append(req.Resources, r)
	doing := fmt.Sprintf("set %s of node %d", name, id)
	return c.acrossElections(ctx, func() error {
		kresp, err := ask(ctx, req)
		if err != nil {
			return c.Explain(ctx, doing, err)
		}
		for _, r := range kresp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
			if err := answerError(doing, r.ErrorCode, r.ErrorMessage); err != nil {
				return err
			}
		}
		return nil
	})
}

// PlanDecommission plans to move everything off a node, and to remove the node from the
// cluster.
func PlanDecommission(ctx context.Context, c *Client, id int32) (*Plan, error) {
	p, err := planMovesOff(ctx, c, id)
	if err != nil {
		return nil, err
	}
	n := p.view.node(id)
	switch {
	case n.Draining != nil && n.Up:
		p.before = func(ctx context.Context) error { return c.setDraining(ctx, id, true) }
	case n.Up:
		p.About = append(p.About, fmt.Sprintf("These brokers have no %s: topics that are created meanwhile may be placed on node %d.", drainingConfig, id))
	}
	p.Next = fmt.Sprintf("When everything has moved, this lets the node leave: fanfold cluster decommission %d --execute\n", id)
	if leaving := n.Replicas - len(p.Moves); leaving > 0 {
		p.About = append(p.About, fmt.Sprintf("%s on the way off node %d already.", areText(leaving), id))
	}
	var markLate func(context.Context) error
	if n.Replicas == 0 {
		markLate = p.before
		p.About = append(p.About, fmt.Sprintf("Node %d holds nothing, and leaves the cluster.", id))
		p.AtOnce, p.before = true, nil
	}
	drains := p.before != nil || n.draining()
	p.after = func(ctx context.Context, watch func(MoveStatus) error) error {
		return leaveCluster(ctx, c, id, drains, markLate, watch)
	}
	p.Done = fmt.Sprintf("Node %d has left the cluster; if its process runs, it ends by itself.\nDisable its service, so that it is not started again.\n", id)
	return p, nil
}

// electing reports whether a partition with a replica on the node has no leader, although most of its replicas are up.
func (v *Cluster) electing(id int32) (found bool) {
	v.eachPartition(func(_ TopicPartition, d kadm.PartitionDetail) {
		if d.Leader < 0 && slices.Contains(d.Replicas, id) {
			down := slices.DeleteFunc(slices.Clone(d.Replicas), v.up)
			found = found || 2*len(down) < len(d.Replicas)
		}
	})
	return found
}

// gatherAfterElections is gatherForPlan, but waits a while for the node's partitions to have leaders. While other moves
// are under way, some partition is often between two leaders, which must not be taken for the loss of its majority.
func gatherAfterElections(ctx context.Context, c *Client, id int32) (*Cluster, error) {
	for began := time.Now(); ; {
		v, err := gatherForPlan(ctx, c)
		if err != nil || !v.electing(id) || time.Since(began) >= min(handoverPatience, c.options.Timeout) || !wait.For(ctx, electionPause) {
			return v, err
		}
	}
}

func planMovesOff(ctx context.Context, c *Client, id int32) (*Plan, error) {
	v, err := gatherAfterElections(ctx, c, id)
	if err != nil {
		return nil, err
	}
	if err := v.needs(kmsg.UnregisterBroker); err != nil {
		return nil, err
	}
	if v.node(id) == nil {
		return nil, fmt.Errorf("the cluster has no node %d: its nodes are %s", id, JoinIDs(v.nodeIDs()))
	}
	p := &Plan{view: v, leaving: []int32{id}, resumes: movesOfNodes(id)}
	p.again = func(ctx context.Context) (*Plan, error) {
		next, err := planMovesOff(ctx, c, id)
		if err != nil {
			return nil, err
		}
		return next, next.CheckRoom()
	}
	return p, p.take(plan.Decommission(v.layout(), id))
}

// leaveCluster removes a node from the cluster. Replicas that were created on it since the
// plan was made are moved first. If the node was draining, it leaves only while it still is.
// mark, if not nil, makes a node draining that was empty and so did not need that.
func leaveCluster(ctx context.Context, c *Client, id int32, drains bool, mark func(context.Context) error, watch func(MoveStatus) error) error {
	for {
		p, err := planMovesOff(ctx, c, id)
		if err != nil {
			return err
		}
		n := p.view.node(id)
		if drains && n.Draining != nil && !*n.Draining {
			return fmt.Errorf("node %d stays, because its decommissioning was cancelled", id)
		}
		if !drains && len(p.Moves) > 0 && mark != nil { // another decommission has sent it replicas
			if err := mark(ctx); err != nil {
				return err
			}
			drains = true
		}
		if !drains && len(p.Moves) > 0 && n.Draining != nil && !*n.Draining { // it was down, and could not be marked
			return fmt.Errorf("node %d stays, because it is running again and has been given replicas; to remove it anyway, run the command again", id)
		}
		if n.Replicas == 0 {
			return c.unregister(ctx, p.view, id, drains)
		}
		if err := p.CheckRoom(); err != nil {
			return err
		}
		if _, err := p.Execute(ctx, c, watch); err != nil {
			return err
		}
	}
}

// unregister removes a node, also if the metadata's leader changes meanwhile.
func (c *Client) unregister(ctx context.Context, v *Cluster, id int32, ifDraining bool) error {
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = id
	if ifDraining {
		queuewire.SetIfDraining(&req.UnknownTags)
	}
	repeated := false
	return c.acrossElections(ctx, func() error {
		err := c.unregisterOnce(ctx, v, req)
		if repeated && errors.Is(err, kerr.BrokerIDNotRegistered) {
			return nil // the earlier attempt took effect
		}
		repeated = true
		return err
	})
}

// unregisterOnce asks one broker after the other. The node itself is the last one, because it may end before it answers.
func (c *Client) unregisterOnce(ctx context.Context, v *Cluster, req *kmsg.UnregisterBrokerRequest) error {
	id := req.BrokerID
	doing := fmt.Sprintf("let node %d leave", id)
	var last error
	for _, node := range append(without(v.nodeIDs(), []int32{id}), id) {
		if !v.up(node) {
			continue
		}
		kresp, err := askBroker(ctx, c.Broker(int(node)), c.options.Timeout, req)
		if err == nil {
			resp := kresp.(*kmsg.UnregisterBrokerResponse)
			err = answerError(doing, resp.ErrorCode, resp.ErrorMessage)
			if last != nil && errors.Is(err, kerr.BrokerIDNotRegistered) {
				return nil // it gave no answer because it has ended
			}
			return err
		}
		if last = err; ctx.Err() != nil {
			break
		}
	}
	return c.Explain(ctx, doing, last)
}

// PlanRebalance plans to spread replicas, bytes and leaders evenly over the nodes.
func PlanRebalance(ctx context.Context, c *Client) (*Plan, error) {
	v, err := gatherForPlan(ctx, c)
	if err != nil {
		return nil, err
	}
	p := &Plan{view: v, resumes: allMoves, About: v.gatherQueues(ctx, c)}
	err = p.take(plan.Rebalance(v.layout()))
	p.noteDisks()
	return p, err
}
