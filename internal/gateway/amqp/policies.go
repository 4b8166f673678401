package amqp

import (
	"cmp"
	"context"
	"slices"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Policy gives settings to the queues or exchanges whose names match. reconfigure.go passes them on to queues.
type Policy = route.Policy

var (
	describeCluster = queueapi.Need{Op: queueapi.OpDescribeCluster}
	alterCluster    = queueapi.Need{Op: queueapi.OpAlterCluster}
)

// Policies returns those of a virtual host, or of all if that is empty.
func (g *Gateway) Policies(c queueapi.Caller, virtualHost string) (all []*Policy, _ error) {
	if err := g.queues.Allow(c, describeCluster); err != nil {
		return nil, translate(err)
	}
	v := g.current()
	for _, host := range v.hosts(virtualHost) {
		all = append(all, v.Policies(host)...)
	}
	slices.SortFunc(all, func(a, b *Policy) int {
		return cmp.Or(cmp.Compare(a.VirtualHost, b.VirtualHost), cmp.Compare(a.Name, b.Name))
	})
	return all, nil
}

// PoliciesOf returns the policies that apply to a queue.
func (g *Gateway) PoliciesOf(q *Queue) (none rabbitdefs.Choice) {
	if q.Version == 0 || q.Foreign {
		return none
	}
	return g.current().PoliciesOf(q.Type(), q.ID())
}

// PoliciesOfExchange returns the policies that apply to an exchange.
func (g *Gateway) PoliciesOfExchange(x *Exchange) (none rabbitdefs.Choice) {
	if x.Name == "" {
		return none
	}
	return g.current().PoliciesOf(rabbitdefs.Exchange, Name{VirtualHost: x.VirtualHost, Name: x.Name})
}

// PolicyChange creates or replaces a policy, or deletes the one with its kind, virtual host and name.
type PolicyChange struct {
	Policy
	Delete bool
}

// PoliciesChanged is what ChangePolicies has done, or would do.
type PoliciesChanged struct {
	Created int
	Removes *queuewire.Removals
}

// ChangePolicies makes all changes in one step, because a state in between could remove messages. When it returns,
// exchanges and stored queues follow the policies.
func (g *Gateway) ChangePolicies(ctx context.Context, c queueapi.Caller, changes []PolicyChange, dryRun bool) (done PoliciesChanged, _ error) {
	if err := g.beginPolicyChange(ctx, c); err != nil || len(changes) == 0 {
		return done, err
	}
	for i := 0; i < len(changes) && !dryRun; i++ {
		if err := g.checkHost(ctx, changes[i].VirtualHost); err != nil && !changes[i].Delete {
			return done, translate(err)
		}
	}
	// An earlier change may not have reached all queues yet. What it removes must not count for this one.
	now := g.current()
	before := now.at(g.reconfigured(now, false))
	plan, err := g.planPolicies(before, changes)
	if err != nil {
		return done, err
	}
	if err := g.queues.Allow(c, plan.needs...); err != nil {
		return done, translate(err)
	}
	done = PoliciesChanged{plan.created, g.queues.WouldRemove(ctx, c, before.defs, g.reconfigured(plan.after, true))}
	if dryRun {
		return done, nil
	}
	if _, err := g.queues.Define(ctx, c, plan.needs, plan.writes...); err != nil {
		return PoliciesChanged{}, translate(err)
	}
	if done.Removes != nil { // RabbitMQ's tools do not show it
		g.log.Warn("a change of policies removes messages", "removes", done.Removes.String())
	}
	return done, g.endPolicyChange(ctx)
}

// SetPolicy is ChangePolicies for one that is created or replaced.
func (g *Gateway) SetPolicy(ctx context.Context, c queueapi.Caller, p Policy, dryRun bool) (PoliciesChanged, error) {
	return g.ChangePolicies(ctx, c, []PolicyChange{{Policy: p}}, dryRun)
}

// DeletePolicy is ChangePolicies for one that is deleted.
func (g *Gateway) DeletePolicy(ctx context.Context, c queueapi.Caller, p Policy) error {
	_, err := g.ChangePolicies(ctx, c, []PolicyChange{{Policy: p, Delete: true}}, false)
	return err
}

// WithPolicies returns the definitions as ChangePolicies would leave them. It checks no rights, and changes nothing.
func (g *Gateway) WithPolicies(base queueapi.Definitions, changes []PolicyChange) (queueapi.Definitions, error) {
	plan, err := g.planPolicies(g.current().at(base), changes)
	if err != nil {
		return base, err
	}
	return g.reconfigured(plan.after, true), nil
}

// policyPlan is changes of policies that are valid together.
type policyPlan struct {
	after   *view // its stored queues do not follow the policies yet
	writes  []queueapi.Change
	needs   []queueapi.Need
	created int
}

func (g *Gateway) planPolicies(v *view, changes []PolicyChange) (plan policyPlan, _ error) {
	plan.needs = []queueapi.Need{alterCluster}
	for _, change := range changes {
		p := &change.Policy
		write := queueapi.Change{Key: route.PolicyKey(p), Remove: change.Delete}
		_, exists := v.defs.Get(write.Key)
		if err := v.checkPolicyChange(&change, exists); err != nil {
			return plan, err
		}
		if !change.Delete {
			write.Value = route.PolicyValue(p)
			plan.needs = append(plan.needs, g.policyNeeds(v, p)...)
		}
		if !exists {
			plan.created++
		}
		defs, err := v.defs.Defined(write) // without its owner: in a dry run, the virtual host may be yet to come
		if err != nil {
			return plan, translate(err)
		}
		if !change.Delete {
			write.Owners = hostOwners(p.VirtualHost)
		}
		plan.writes = append(plan.writes, write)
		v = v.at(defs)
	}
	plan.after = v
	return plan, nil
}

// checkPolicyChange also compiles a policy that is set.
func (v *view) checkPolicyChange(c *PolicyChange, exists bool) error {
	switch {
	case c.Delete && !exists:
		return missing(c.Kind(), c.VirtualHost, c.Name)
	case c.Delete:
		return nil
	case !exists && len(v.Policies(c.VirtualHost)) >= rabbitdefs.MaxPolicies:
		return errorf(PreconditionFailed, "vhost '%s' has %d policies, which is the limit; let one pattern match several names", c.VirtualHost, rabbitdefs.MaxPolicies)
	}
	return unmet(v.CheckPolicy(&c.Policy))
}

func (g *Gateway) beginPolicyChange(ctx context.Context, c queueapi.Caller) error {
	if err := g.queues.Allow(c, alterCluster); err != nil {
		return translate(err)
	}
	return translate(g.queues.Recent(ctx))
}

func (g *Gateway) endPolicyChange(ctx context.Context) error {
	if err := g.reconfigure(ctx, g.current().queueNames(), true); err != nil {
		return errorf(InternalError, "the policy is changed, but some queues do not follow it yet; the nodes keep retrying: %v", err)
	}
	// A janitor may have changed the queues first, and their leaders may not know that yet. They would
	// drop a rejected message for which the policy names a dead-letter exchange.
	g.queues.Spread(ctx)
	return nil
}

// policyNeeds returns the rights for the routes of a policy. They are checked only now, so
// that no route is lost when its author leaves.
func (g *Gateway) policyNeeds(v *view, p *Policy) []queueapi.Need {
	var needs []queueapi.Need
	if alternate, has := p.Definition["alternate-exchange"].(string); has {
		needs = append(needs, need(queueapi.OpPublish, p.VirtualHost, alternate))
	}
	exchange, hasExchange := p.Definition["dead-letter-exchange"].(string)
	key, hasKey := p.Definition["dead-letter-routing-key"].(string)
	switch {
	case exchange != "":
		needs = append(needs, need(queueapi.OpPublish, p.VirtualHost, exchange))
	case hasExchange || hasKey: // with the default exchange, the key names a queue
		needs = append(needs, g.needOf(queueapi.OpPublish, Name{VirtualHost: p.VirtualHost, Name: key}))
	}
	if needs != nil {
		needs = append(needs, g.sourceNeeds(v, p)...)
	}
	return needs
}

// sourceNeeds returns the rights to read all that a policy matches. One made-up name stands for the later ones.
func (g *Gateway) sourceNeeds(v *view, p *Policy) []queueapi.Need {
	later, only := p.Prefix()
	if !only {
		later += "ANY-LATER-NAME"
	}
	needs := []queueapi.Need{need(queueapi.OpRead, p.VirtualHost, later)}
	for q := range v.Queues() {
		if q.VirtualHost == p.VirtualHost && !q.Foreign && p.Matches(q.Type(), q.Name) {
			needs = append(needs, g.needOf(queueapi.OpRead, q.ID()))
		}
	}
	for x := range v.Exchanges(p.VirtualHost) {
		if x.Name != "" && p.Matches(rabbitdefs.Exchange, x.Name) {
			needs = append(needs, need(queueapi.OpRead, x.VirtualHost, x.Name))
		}
	}
	return needs
}

// asDeclared returns a new queue as its virtual host and the policies want it.
func (v *view) asDeclared(q *Queue) *Queue {
	if kind := v.defaultQueueType(q.VirtualHost); kind != "" && q.Arguments["x-queue-type"] == nil && len(q.Policy) == 0 {
		typed := *q
		typed.Policy = Table{"x-queue-type": kind}
		if typed.Check() == nil { // one that cannot have this type is classic, as in RabbitMQ
			q = &typed
		}
	}
	return v.Ruled(q)
}

// latest returns a queue with the rules that it has now. A policy may have changed them since q was looked up.
func (g *Gateway) latest(q *Queue) *Queue {
	if now := g.current().Queue(q.ID()); now != nil && now.Topic == q.Topic && now.Rules != q.Rules {
		changed := *q
		changed.Rules, changed.Applied = now.Rules, now.Applied
		return &changed
	}
	return q
}
