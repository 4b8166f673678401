package amqp

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The definition of a stored queue says what the policies have applied to it, and changes in one step with its configs.
// The call that changes a policy takes these steps. Each janitor takes those that a crash or a race has left out.

// One command changes so many queues, or ends when their definitions have so many bytes.
const (
	reconfiguredTogether = 128
	reconfiguredBytes    = 512 << 10
)

// takeOverAfter is how long a janitor waits for the next step of the call that has changed a policy. If the janitors
// of all nodes joined in at once, each would do the same work, and all but one in vain.
const takeOverAfter = 2 * time.Second

func (v *view) queueNames() (names []Name) {
	for q := range v.Queues() {
		names = append(names, q.ID())
	}
	return names
}

// following is how far a janitor has followed the policies.
type following struct {
	seen     queueapi.Definitions
	left     []Name    // the stored queues that a change of a policy may not have reached yet, in the order of its steps
	lastStep time.Time // when left last changed
}

// followPolicies reconfigures the queues that may need it since the last round, and reports whether none is left.
func (g *Gateway) followPolicies(f *following) (done bool) {
	var names []Name
	v := g.current()
	policyChanged := f.seen == queueapi.Definitions{} // in the first round, queues from release 0.4 get their layers
	for key := range v.defs.ChangedSince(f.seen) {
		if name, ok := route.QueueOfKey(key); ok {
			names = append(names, name)
		} else if route.IsPolicyKey(key) {
			policyChanged = true
		}
	}
	if policyChanged {
		f.left = g.reconfigureInMemory(v.queueNames())
	}
	if left := g.fromFirstOutdated(f.left); policyChanged || len(left) < len(f.left) {
		f.left, f.lastStep = left, time.Now()
	}
	takesOver := time.Since(f.lastStep) >= takeOverAfter
	if takesOver {
		names = append(names, f.left...)
	}
	if err := g.reconfigure(g.open, names, false); err != nil {
		if g.open.Err() == nil {
			g.log.Warn("some queues of AMQP do not follow their policies yet; this is tried again", "error", err)
		}
		return false
	}
	f.seen = v.defs
	if takesOver {
		f.left = nil
	}
	return len(f.left) == 0
}

// reconfigure makes some queues follow the policies and this node's limits. It overwrites names. changed says that the
// caller has just changed a policy. A janitor cannot tell a new policy from one that is older than the queues' layers.
func (g *Gateway) reconfigure(ctx context.Context, names []Name, changed bool) error {
	for left := g.fromFirstOutdated(g.reconfigureInMemory(names)); len(left) > 0; left = g.fromFirstOutdated(left) {
		var n int
		_, err := repeated(func() (_ bool, err error) {
			n, err = g.reconfigureFirst(ctx, left, changed)
			return true, err
		})
		if err != nil {
			return err
		}
		left = left[n:]
	}
	return nil
}

// reconfigureInMemory is reconfigure for this node's exclusive queues. It returns the other names.
func (g *Gateway) reconfigureInMemory(names []Name) []Name {
	return slices.DeleteFunc(names, func(name Name) bool {
		m := g.memoryQueue(name)
		if m != nil {
			m.followPolicies()
		}
		return m != nil
	})
}

// fromFirstOutdated returns the names from the first stored queue on that needs a step, or nil.
func (g *Gateway) fromFirstOutdated(names []Name) []Name {
	v := g.current()
	for i, name := range names {
		if _, needed := g.reconfiguration(v, name, false); needed {
			return names[i:]
		}
	}
	return nil
}

// reconfigureFirst takes one step for the first n of some stored queues.
func (g *Gateway) reconfigureFirst(ctx context.Context, names []Name, changed bool) (n int, _ error) {
	if _, err := g.queues.CatchUp(ctx); err != nil { // a node that lags must not apply a deleted policy
		return 0, err
	}
	var changes []queueapi.Reconfiguration
	v, taken, bytes := g.current(), map[Name]bool{}, 0
	for ; n < len(names) && len(changes) < reconfiguredTogether && bytes < reconfiguredBytes; n++ {
		if change, needed := g.reconfiguration(v, names[n], changed); needed && !taken[names[n]] { // a janitor may name it twice
			taken[names[n]] = true
			changes = append(changes, change)
			for _, d := range slices.Concat(change.Definitions, change.Layers) {
				bytes += len(d.Value)
			}
		}
	}
	return n, g.queues.Reconfigure(ctx, v.defs, changes)
}

// reconfigured returns the definitions as they will be when all stored queues follow the policies of a view.
// See reconfigure for changed.
func (g *Gateway) reconfigured(v *view, changed bool) queueapi.Definitions {
	defs := v.defs
	for _, name := range v.queueNames() {
		if change, needed := g.reconfiguration(v, name, changed); needed {
			defs = defs.Reconfigured(change)
		}
	}
	return defs
}

// reconfiguration returns the step for one stored queue.
func (g *Gateway) reconfiguration(v *view, name Name, changed bool) (r queueapi.Reconfiguration, needed bool) {
	q := v.stored(name)
	if q == nil || q.Version == 0 || q.Foreign || q.Entry.Version == 0 && !q.IsStream() {
		return r, false
	}
	r.Of = q.Entry
	if q.IsStream() || q.Entry.HasOwnTopic() {
		r.TopicOps = g.roomForMessages(q.Entry)
	}
	ruled, key := v.Ruled(q), layersKey(q, q.Entry.Group)
	stored, _ := v.defs.Get(key)
	before, next := setting.ParseLayers(stored.Value), v.layersFor(ruled)
	if ruled == q && maps.Equal(before.Policy, next.Policy) {
		return r, r.TopicOps != nil
	}
	has, ops := q.Entry.Configs, &r.Ops
	if q.IsStream() {
		has, ops = q.Entry.Log.Configs, &r.TopicOps
	}
	own := before.Own(has)
	next.Waived = slices.DeleteFunc(before.Waived, func(name string) bool { return before.Policy[name] != next.Policy[name] })
	if stored.Version == 0 {
		own, next.Waived = g.guessOwn(v, q, ruled, has)
		if changed && len(q.Applied) == 0 { // nothing was set against a policy that the queue never had
			next.Waived = nil
		}
	}
	inEffect, next := next.Over(own)
	*ops = append(*ops, configChanges(has, inEffect)...)

	old, _ := v.defs.Get(q.DefinitionKey())
	r.Definitions = []queueapi.Change{
		{Key: q.DefinitionKey(), Value: ruled.DefinitionValue(), Owners: old.Owners, Checked: true, Version: old.Version},
		{Key: key, Remove: true, Checked: true, Version: stored.Version},
	}
	r.Layers = storing(key, next, old.Owners)
	return r, true
}

func configChanges(before, after map[string]string) (ops []cluster.ConfigOp) {
	for name := range before {
		if _, stays := after[name]; !stays {
			ops = append(ops, cluster.ConfigOp{Name: name, Kind: cluster.ConfigDelete})
		}
	}
	for name, value := range after {
		if had, set := before[name]; !set || value != had {
			ops = append(ops, cluster.ConfigOp{Name: name, Value: value})
		}
	}
	slices.SortFunc(ops, func(a, b cluster.ConfigOp) int { return strings.Compare(a.Name, b.Name) })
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
