package rabbitdefs

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// policy gives settings to the queues or exchanges whose names match.
type policy struct {
	VirtualHost string    `json:"vhost"`
	Name        string    `json:"name"`
	Pattern     string    `json:"pattern"`
	ApplyTo     string    `json:"apply-to"`
	Priority    int64     `json:"priority"`
	Definition  Arguments `json:"definition"`

	kind    string         // policy or operator policy
	pattern *regexp.Regexp // nil: Go cannot read it
	used    int            // by so many queues and exchanges
}

// policies has both kinds. One of each kind applies to an object.
type policies struct{ users, operators []*policy }

// The keys of policies that are arguments too. Of limits the lowest counts, whoever has set it.
var (
	limitKeys = []string{"message-ttl", "expires", "max-length", "max-length-bytes", "delivery-limit"}
	queueKeys = append([]string{"dead-letter-exchange", "dead-letter-routing-key", "overflow", "consumer-timeout"}, limitKeys...)
)

const exchangeKey = "alternate-exchange"

// needlessKeys begin the keys that say how RabbitMQ stores and replicates. Fanfold replicates every queue.
var needlessKeys = []string{
	"ha-", "queue-mode", "queue-version", "queue-master-locator", "queue-leader-locator", "max-in-memory-", "target-group-size", "dead-letter-strategy",
}

// maxPatternBytes bounds the time that matching takes.
const maxPatternBytes = 4096

func (r *reader) readPolicies() *policies {
	var all policies
	add := func(to *[]*policy, kind string, p policy) error {
		if len(*to) == maxPolicies {
			return fmt.Errorf("a file has at most %d", maxPolicies)
		}
		if p.kind = kind; len(p.Pattern) <= maxPatternBytes {
			p.pattern, _ = regexp.Compile(p.Pattern) // notePolicies reports it
		}
		*to = append(*to, &p)
		return r.place(&p.VirtualHost, p.Name)
	}
	each(r, "policies", policy{ApplyTo: "all"}, func(p policy) error { return add(&all.users, "policy", p) })
	type parameter struct {
		VirtualHost     string `json:"vhost"`
		Component, Name string
		Value           json.RawMessage // may have passwords
	}
	each(r, "parameters", parameter{}, func(one parameter) error {
		if one.Component != "operator_policy" {
			r.noteParameter(one.Component, one.VirtualHost, one.Name)
			return nil
		}
		p := policy{VirtualHost: one.VirtualHost, Name: one.Name, ApplyTo: "all"}
		in := json.NewDecoder(strings.NewReader(string(one.Value)))
		if in.UseNumber(); in.Decode(&p) != nil {
			return fmt.Errorf("the value of %q is no policy", one.Name)
		}
		return add(&all.operators, "operator policy", p)
	})
	return &all
}

// choose returns the definition of the matching policy with the highest priority.
func choose(among []*policy, o *Object, kind string) Arguments {
	var best *policy
	for _, p := range among {
		applies := p.ApplyTo == "all" || p.ApplyTo == kind || p.ApplyTo == "queues" && kind != "exchanges"
		if applies && p.VirtualHost == o.VirtualHost && (best == nil || p.Priority > best.Priority) && p.pattern != nil && p.pattern.MatchString(o.Name) {
			best = p
		}
	}
	if best == nil {
		return nil
	}
	best.used++
	return best.Definition
}

// apply sets o.Policy. kind is exchanges, classic_queues or quorum_queues.
func (p *policies) apply(o *Object, kind string) {
	keys, prefix := queueKeys, "x-"
	if kind == "exchanges" {
		keys, prefix = []string{exchangeKey}, ""
	}
	o.Policy = Arguments{}
	for _, definition := range []Arguments{choose(p.operators, o, kind), choose(p.users, o, kind)} {
		for _, key := range keys {
			if kind == "classic_queues" && key == "delivery-limit" { // RabbitMQ ignores it there
				continue
			}
			name := prefix + key
			before := o.Policy[name]
			if before == nil {
				before = o.Arguments[name]
			}
			if value := definition[key]; value != nil && (before == nil || slices.Contains(limitKeys, key) && isLower(value, before)) {
				o.Policy[name] = value
			}
		}
	}
	// In RabbitMQ a key without an exchange has no effect. As an argument it would be refused.
	if o.Policy["x-dead-letter-exchange"] == nil && o.Arguments["x-dead-letter-exchange"] == nil {
		delete(o.Policy, "x-dead-letter-routing-key")
	}
}

// isLower compares limits. A negative one means none.
func isLower(limit, than any) bool {
	number := func(v any) float64 {
		n, _ := v.(json.Number)
		f, _ := n.Float64() // the broker refuses what is no number
		return f
	}
	a, b := number(limit), number(than)
	return a >= 0 && (a < b || b < 0)
}

func (r *reader) notePolicies(all *policies) {
	for _, p := range slices.Concat(all.users, all.operators) {
		if p.pattern == nil {
			r.note(p.kind, p.VirtualHost, p.Name, "its pattern is not in Go's syntax, which has no (?!…) or (?=…); rewrite it in the file before you import")
			continue
		}
		var without, needless []string
		for _, key := range sortedKeys(p.Definition) {
			switch {
			case key == exchangeKey || slices.Contains(queueKeys, key):
			case slices.ContainsFunc(needlessKeys, func(start string) bool { return strings.HasPrefix(key, start) }):
				needless = append(needless, key)
			default:
				without = append(without, key)
			}
		}
		if len(without) > 0 {
			r.note(p.kind, p.VirtualHost, p.Name, "Fanfold has nothing for "+strings.Join(without, ", ")+"; see whether your programs depend on that")
		}
		if len(needless) > 0 {
			r.note(p.kind, p.VirtualHost, p.Name, strings.Join(needless, ", ")+": not needed, because Fanfold stores and replicates every queue in one way")
		}
		if len(without)+len(needless) < len(p.Definition) {
			r.note(p.kind, p.VirtualHost, p.Name, fmt.Sprintf(
				"it is applied to what matches in this file (%d), and not to what programs declare later; give those the arguments", p.used))
		}
	}
}
