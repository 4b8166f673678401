package acl

import (
	"fmt"
	"iter"
)

// Decision says whether something is allowed, and why.
type Decision struct {
	Allowed bool
	Rule    *Rule  // the rule that decided; nil if it was none
	Reason  string // a sentence without a full stop
}

// Explain decides about one operation. It looks at all rules, which is slow.
func Explain(rules iter.Seq[Rule], p *Policy, who Asker, op Operation, kind ResourceType, name string) Decision {
	if p.SuperUsers[who.Principal] {
		return Decision{Allowed: true, Reason: fmt.Sprintf("%s is a super user", who.Principal)}
	}
	covered := false
	var allows *Rule
	for r := range rules {
		host, ok := parseHost(r.Host)
		if !ok || !r.covers(kind, name) {
			continue
		}
		covered = true
		if r.Principal != who.Principal && r.Principal != Everyone || host.IsValid() && host != who.Host {
			continue
		}
		if r.Permission == Deny && (r.Operation == op || r.Operation == All) {
			return Decision{Rule: &r, Reason: "a rule denies it"}
		}
		if r.Permission == Allow && allows == nil && implies(r.Operation, op) {
			allows = &r
		}
	}
	switch {
	case allows != nil:
		return Decision{Allowed: true, Rule: allows, Reason: "a rule allows it"}
	case !covered && p.AllowUncovered:
		return Decision{Allowed: true, Reason: fmt.Sprintf("no rule covers %s, and allow.everyone.if.no.acl.found is true", ResourceName(kind, Literal, name))}
	}
	if group, ok := workerGroup(kind, name); ok && implies(Write, op) {
		if read := Explain(rules, p, who, Read, Group, group); read.Allowed {
			return Decision{Allowed: true, Rule: read.Rule, Reason: fmt.Sprintf("the id is for workers of %s, which the user may read", ResourceName(Group, Literal, group))}
		}
	}
	return Decision{Reason: "no rule allows it"}
}

// implies reports whether the permission for one operation is also one for the other.
func implies(allowed, op Operation) bool {
	switch {
	case allowed == op || allowed == All:
		return true
	case op == Describe:
		return allowed == Read || allowed == Write || allowed == Delete || allowed == Alter
	case op == DescribeConfigs:
		return allowed == AlterConfigs
	}
	return false
}
