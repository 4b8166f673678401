package amqp

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The definition of a stored queue says what the policies have applied to it, and changes in one step with its configs.
// The call that changes a policy takes these steps. Each janitor takes those that a crash or a race has left out.

// reconfiguredTogether is how many queues one command changes.
const reconfiguredTogether = 32

func (v *view) queueNames() (names []Name) {
	for q := range v.Queues() {
		names = append(names, q.ID())
	}
	return names
}

// followPolicies reconfigures the queues that may need it since some definitions. After a success it advances them.
func (g *Gateway) followPolicies(seen *queueapi.Definitions) (done bool) {
	var names []Name
	v := g.current()
	for key := range v.defs.ChangedSince(*seen) {
		if route.IsPolicyKey(key) {
			names = v.queueNames()
			break
		}
		if name, ok := route.QueueOfKey(key); ok {
			names = append(names, name)
		}
	}
	if err := g.reconfigure(g.open, names); err != nil {
		if g.open.Err() == nil {
			g.log.Warn("some queues of AMQP do not follow their policies yet; this is tried again", "error", err)
		}
		return false
	}
	*seen = v.defs
	return true
}

// reconfigure makes some queues follow the policies and this node's limits.
func (g *Gateway) reconfigure(ctx context.Context, names []Name) error {
	var outdated []Name
	for _, name := range names {
		if m := g.memoryQueue(name); m != nil {
			m.followPolicies()
		} else if _, needed := g.reconfiguration(g.current(), name); needed {
			outdated = append(outdated, name)
		}
	}
	for some := range slices.Chunk(outdated, reconfiguredTogether) {
		if _, err := repeated(func() (bool, error) { return true, g.reconfigureStored(ctx, some) }); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gateway) reconfigureStored(ctx context.Context, names []Name) error {
	if _, err := g.queues.CatchUp(ctx); err != nil { // a node that lags must not apply a deleted policy
		return err
	}
	var changes []queueapi.Reconfiguration
	v := g.current()
	for _, name := range names {
		if change, needed := g.reconfiguration(v, name); needed {
			changes = append(changes, change)
		}
	}
	return g.queues.Reconfigure(ctx, v.defs, changes)
}

// reconfiguration returns the step for one stored queue. It touches only the configs whose rules change, so an
// operator's other changes stay.
func (g *Gateway) reconfiguration(v *view, name Name) (r queueapi.Reconfiguration, needed bool) {
	q := v.stored(name)
	if q == nil || q.Version == 0 || q.Foreign || q.Entry.Version == 0 && !q.IsStream() {
		return r, false
	}
	ruled := v.Ruled(q)
	r.Of = q.Entry
	if q.IsStream() || q.Entry.HasOwnTopic() {
		r.TopicOps = g.roomForMessages(q.Entry)
	}
	switch {
	case ruled == q:
		return r, r.TopicOps != nil
	case q.IsStream():
		r.TopicOps = append(r.TopicOps, configChanges(retentionConfigs(q.Rules.Stream), retentionConfigs(ruled.Rules.Stream))...)
	default:
		r.Ops = configChanges(allConfigsOf(q), allConfigsOf(ruled))
	}
	old, _ := v.defs.Get(q.DefinitionKey())
	r.Definitions = []queueapi.Change{{Key: q.DefinitionKey(), Value: ruled.DefinitionValue(), Owners: old.Owners, Checked: true, Version: old.Version}}
	return r, true
}

func configChanges(before, after map[string]string) (ops []cluster.ConfigOp) {
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, stays := after[name]; !stays {
			ops = append(ops, cluster.ConfigOp{Name: name, Kind: cluster.ConfigDelete})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if after[name] != before[name] {
			ops = append(ops, cluster.ConfigOp{Name: name, Value: after[name]})
		}
	}
	return ops
}

// roomForMessages lets the topic of an older queue take the largest message, unless an operator has lowered its limit.
func (g *Gateway) roomForMessages(e queueapi.Entry) []cluster.ConfigOp {
	has, _ := strconv.Atoi(e.Log.Configs[maxBatchConfig]) // without it, the topic was not made by a declaration
	if has < usualBatchLimit || has >= g.batchLimit() {
		return nil
	}
	return []cluster.ConfigOp{{Name: maxBatchConfig, Value: strconv.Itoa(g.batchLimit())}}
}

// followPolicies gives an exclusive queue the rules that it has now.
func (q *memoryQueue) followPolicies() {
	q.mu.Lock()
	before, now := q.ruled(), q.g.current().Ruled(q.queue)
	q.mu.ruled = now
	q.unlock()
	if now.Rules.Expires != before.Rules.Expires {
		q.g.mu.Lock()
		defer q.g.mu.Unlock()
		q.g.mu.firstUsed = append(q.g.mu.firstUsed, now.ID())
		signal(q.g.tidy)
	}
}

// ruled returns the queue with its policies. The caller holds mu.
func (q *memoryQueue) ruled() *Queue {
	if q.mu.ruled == nil {
		return q.queue
	}
	return q.mu.ruled
}
