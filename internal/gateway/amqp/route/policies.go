package route

import (
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/tree"
)

// Policy gives settings to the queues or exchanges whose names match. Its definition has the values of a table.
type Policy = rabbitdefs.Policy

// PolicyKey returns the key of a policy's definition.
func PolicyKey(p *Policy) string {
	if p.Operator {
		return keyOf("op", p.VirtualHost, p.Name)
	}
	return keyOf("p", p.VirtualHost, p.Name)
}

// IsPolicyKey reports whether a key is that of a policy.
func IsPolicyKey(key string) bool { return isPolicy(splitKey(key)) }

func isPolicy(kind string, parts []string) bool {
	return (kind == "p" || kind == "op") && len(parts) == 2
}

// PolicyValue returns the value of a policy's definition.
func PolicyValue(p *Policy) string {
	return valueOf(frame.Table{"pattern": p.Pattern, "apply-to": p.ApplyTo, "priority": p.Priority}, p.Definition, nil)
}

// CheckPolicy compiles a policy, or says why it cannot be set. The policy may keep a pattern that is beyond the limits.
func (v *View) CheckPolicy(p *Policy) error {
	of := Describe(p.Kind(), p.VirtualHost, p.Name)
	if p.Name == "" || len(p.Name) > frame.MaxShort {
		return fmt.Errorf("the name of a policy has from 1 to %d bytes", frame.MaxShort)
	}
	if err := v.compilePolicy(p); err != nil {
		return fmt.Errorf("invalid %s: %w", of, err)
	}
	a := &arguments{table: p.Definition}
	a.exchange("alternate-exchange")
	a.name("dead-letter-routing-key") // without an exchange it is no argument
	for _, kind := range p.Types() {
		if a.wrong == nil && kind != rabbitdefs.Exchange {
			_, a.wrong = rulesOf(overlaid(frame.Table{"x-queue-type": kind}, rabbitdefs.Choice{Policy: p}.Arguments(kind, nil)))
		}
	}
	if a.wrong != nil {
		return a.wrong.failure(of)
	}
	return checkSize(p.Definition)
}

func (v *View) compilePolicy(p *Policy) error {
	var others int64
	for _, all := range v.policies {
		for _, old := range all {
			if old.Name != p.Name || old.VirtualHost != p.VirtualHost || old.Operator != p.Operator {
				others += old.Cost()
			} else if old.Pattern == p.Pattern {
				return p.CompileStored()
			}
		}
	}
	if err := p.Compile(); err != nil {
		return err
	}
	if others+p.Cost() > rabbitdefs.MaxPatternsCost {
		return fmt.Errorf("the patterns of all policies would take more than %d MiB together; delete some, or make them simpler", rabbitdefs.MaxPatternsCost>>20)
	}
	return nil
}

// putPolicy adds, replaces or removes a policy in a View that nobody reads yet.
func (v *View) putPolicy(kind, virtualHost, name string, d Definition) {
	t := tableOf(d.Value)
	p := &Policy{
		VirtualHost: virtualHost, Name: name, Operator: kind == "op", Pattern: get[string](t, "pattern"), ApplyTo: get[string](t, "apply-to"),
		Priority: get[int64](t, "priority"), Definition: tableOf(get[string](t, "arguments")),
	}
	own := slices.DeleteFunc(slices.Clone(v.policies[virtualHost]), func(old *Policy) bool { return old.Name == name && old.Operator == p.Operator })
	if d.Version != 0 {
		_ = p.CompileStored() // it was checked when it was set
		own = append(own, p)
	}
	all := map[string][]*Policy{}
	maps.Copy(all, v.policies)
	all[virtualHost] = own
	if len(own) == 0 {
		delete(all, virtualHost)
	}
	v.policies = all
}

// ruleExclusive applies the policies to the exclusive queues of a View that nobody reads yet. Their definitions
// stay as they are, because no config depends on them.
func (v *View) ruleExclusive() {
	for name, q := range tree.All(v.queues) {
		if q.Exclusive {
			v.queues = tree.With(v.queues, name, v.Ruled(q))
		}
	}
}

// Policies returns those of a virtual host, in no order. The caller must not change them.
func (v *View) Policies(virtualHost string) []*Policy { return v.policies[virtualHost] }

// Type returns classic, quorum or stream.
func (q *Queue) Type() string { return typeIn(q.Policy, q.Arguments) }

// PoliciesOf returns the policies for a queue of some type, or for a rabbitdefs.Exchange.
func (v *View) PoliciesOf(kind string, name Name) rabbitdefs.Choice {
	return rabbitdefs.Choose(v.policies[name.VirtualHost], kind, name.VirtualHost, name.Name)
}

// Ruled returns a queue as the policies want it. If it is so already, that is q itself. A queue of another protocol
// gets no policy: a pattern such as .* must not make its jobs expire.
func (v *View) Ruled(q *Queue) *Queue {
	if q.Foreign || len(v.policies[q.VirtualHost])+len(q.Applied) == 0 {
		return q
	}
	ruled := *q
	ruled.Applied = v.PoliciesOf(q.Type(), q.ID()).Arguments(q.Type(), q.Arguments)
	if maps.EqualFunc(ruled.Applied, q.Applied, frame.Equal) {
		return q
	}
	ruled.Rules, _ = rulesOf(ruled.inEffect()) // arguments and policies were checked
	return &ruled
}

// Unruled returns a queue as it would be without policies.
func (q *Queue) Unruled() *Queue {
	if len(q.Applied) == 0 {
		return q
	}
	own := *q
	own.Applied = nil
	own.Rules, _ = rulesOf(own.inEffect()) // they were checked when it was declared
	return &own
}

// OnlyRuled returns a queue as the policies would want it if it had no arguments.
func (v *View) OnlyRuled(q *Queue) *Queue {
	bare := *q
	bare.Arguments, bare.Policy, bare.Applied = frame.Table{"x-queue-type": q.Type()}, nil, nil
	bare.Rules, _ = rulesOf(bare.Arguments)
	return v.Ruled(&bare)
}

// inEffect returns the arguments that count.
func (q *Queue) inEffect() frame.Table { return overlaid(overlaid(q.Arguments, q.Policy), q.Applied) }

// alternateOf is Exchange.Alternate with the policies.
func (v *View) alternateOf(x *Exchange) (name string, has bool) {
	p := v.PoliciesOf(rabbitdefs.Exchange, Name{x.VirtualHost, x.Name}).Policy
	if p != nil && x.Name != "" && x.Arguments["alternate-exchange"] == nil {
		if name, has = p.Definition["alternate-exchange"].(string); has {
			return name, true
		}
	}
	return x.Alternate()
}
