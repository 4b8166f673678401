package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// String returns one role as its flags.
func (r Roles) String() string {
	text := "--operator " + r.Operator
	switch {
	case r.Producer != "":
		text = "--producer " + r.Producer
	case r.Worker != "":
		text = "--worker " + r.Worker
	case r.Observer != "":
		text = "--observer " + r.Observer
	}
	if r.Group != "" && r.Group != cmp.Or(r.Worker, r.Observer, r.Operator) {
		text += " --group " + r.Group
	}
	return text
}

func (r Roles) rules(ctx context.Context, c *Client, w ACLWords) ([]acl.Rule, error) {
	rights, _, err := r.Rights(ctx, c, w)
	if err != nil {
		return nil, err
	}
	return RulesOf(rights)
}

// Roles are not stored. A user has a role if it has all of the role's rules.

// Removable returns the rules of the roles that no other role of the user in w needs, and a sentence for each
// of the rest. A role that has no rule beside these cannot be told from them, and goes too.
func (r Roles) Removable(ctx context.Context, c *Client, w ACLWords) (removable []acl.Rule, notes []string, _ error) {
	ofRole, err := r.rules(ctx, c, w)
	if err != nil {
		return nil, nil, err
	}
	filter := EveryACL()
	filter.Principal = new(ACLUser(w.User).String())
	has, err := ListACLs(ctx, c, filter)
	if err != nil {
		return nil, nil, err
	}
	if ofRole, err = r.withFormerRules(ctx, c, w, ofRole, has); err != nil {
		return nil, nil, err
	}
	s := roleSearch{c: c, user: w, has: map[acl.Rule]bool{}, roles: r, removed: ofRole}
	for _, rule := range has {
		s.has[rule] = true
	}
	removable = slices.Clone(ofRole)
	for _, role := range s.candidates(ctx, has) {
		for _, rule := range s.rulesIfHeld(ctx, role) {
			if at := slices.Index(removable, rule); at >= 0 {
				removable = slices.Delete(removable, at, at+1)
				notes = append(notes, fmt.Sprintf("the rule %q stays, because the user's role %s needs it", RuleText(rule), role))
			}
		}
	}
	return removable, notes, nil
}

// withFormerRules adds to the rules of a role those that it has brought earlier, if the user has them: for a queue of
// dead letters that others use by now, and from earlier releases for the exchange.
func (r Roles) withFormerRules(ctx context.Context, c *Client, w ACLWords, ofRole, has []acl.Rule) ([]acl.Rule, error) {
	if r.Operator == "" {
		return ofRole, nil
	}
	dead, err := deadTargetsOf(ctx, c, r.operated(), w.User)
	for _, topic := range dead.uncovered {
		rules, _ := RulesOf(w.toDeadLetters(topic)) // w was checked with the role's rules
		if !slices.ContainsFunc(rules, func(rule acl.Rule) bool { return !slices.Contains(has, rule) }) {
			ofRole = append(ofRole, slices.DeleteFunc(rules, func(rule acl.Rule) bool { return slices.Contains(ofRole, rule) })...)
		}
	}
	return ofRole, err
}

// roleSearch finds the roles that a user has beside the one that is removed.
type roleSearch struct {
	c       *Client
	user    ACLWords
	has     map[acl.Rule]bool
	roles   Roles                         // that are removed
	removed []acl.Rule                    // their rules
	left    map[acl.ResourceType][]string // what the user reads by other rules, as roles name it
}

// readNames returns the topics and the groups that some rules let a user read.
func readNames(rules []acl.Rule) map[acl.ResourceType][]string {
	names := map[acl.ResourceType][]string{}
	for _, r := range rules {
		if r.Pattern == acl.Prefixed {
			r.Name += acl.Any
		}
		if r.Operation == acl.Read {
			names[r.Type] = append(names[r.Type], r.Name)
		}
	}
	return names
}

// candidates returns the roles that may share a rule with the removed one. An operator of another queue may share
// only the dead letters, so the list of queues is asked too.
func (s *roleSearch) candidates(ctx context.Context, has []acl.Rule) (all []Roles) {
	add := func(topic, group string) {
		all = append(all, Roles{Worker: topic, Group: group}, Roles{Operator: topic, Group: group}, Roles{Observer: topic, Group: group})
	}
	reads, loses := readNames(has), readNames(s.removed)
	s.left = readNames(slices.DeleteFunc(slices.Clone(has), func(r acl.Rule) bool { return slices.Contains(s.removed, r) }))
	for _, topic := range reads[acl.Topic] {
		add(topic, topic)
		for _, group := range loses[acl.Group] {
			add(topic, group)
		}
	}
	for _, topic := range loses[acl.Topic] {
		for _, group := range s.left[acl.Group] {
			add(topic, group)
		}
	}
	for _, q := range KnownQueues(ctx, s.c) {
		if q.Topic != q.Group {
			add(q.Topic, q.Group)
		}
	}
	return all
}

// rulesIfHeld returns the rules of a role, if the user has it beside the removed one.
func (s *roleSearch) rulesIfHeld(ctx context.Context, role Roles) []acl.Rule {
	// First the rules that need no call. Without a client, those for dead letters name the queue itself.
	rules, err := role.rules(ctx, nil, s.user)
	rules = slices.DeleteFunc(rules, func(r acl.Rule) bool {
		return r.Operation == acl.DescribeConfigs || r.Type == acl.Group && r.Name != strings.TrimSuffix(role.Group, acl.Any)
	})
	if err != nil || !s.holdsBeside(rules) || !s.isMeant(ctx, Queue{Topic: cmp.Or(role.Worker, role.Observer, role.Operator), Group: role.Group}) {
		return nil
	}
	if all, err := role.rules(ctx, s.c, s.user); err == nil { // otherwise the caller may not see where the dead letters go
		rules = all
	}
	if !s.holdsBeside(rules) {
		return nil
	}
	return rules
}

// holdsBeside reports whether the user has all of some rules, and not only because of the removed role.
func (s *roleSearch) holdsBeside(rules []acl.Rule) bool {
	lacks := slices.ContainsFunc(rules, func(r acl.Rule) bool { return !s.has[r] })
	return !lacks && slices.ContainsFunc(rules, func(r acl.Rule) bool { return !slices.Contains(s.removed, r) })
}

// isMeant reports whether the rules for a topic and a group belong together. Otherwise any consumer group of a user
// would keep the rules for each of its topics.
func (s *roleSearch) isMeant(ctx context.Context, q Queue) bool {
	topics, groups := s.left[acl.Topic], s.left[acl.Group]
	switch {
	case q.Topic == q.Group:
		return true
	case len(topics) == 0 && (q.Topic == s.roles.Worker || q.Topic == s.roles.Operator): // the other group has no other topic
		return true
	case len(groups) == 0 && q.Group == s.roles.Group: // the other topic has no other group
		return true
	}
	committed, _ := CommittedOffsets(ctx, s.c, q.Group) // after an error, the group may still be a queue's
	for p := range committed {
		if p.Topic == q.Topic {
			return true
		}
	}
	only := queuewire.Details{Configs: true, ConfigNames: []string{setting.DeadLetters}} // the right to alter the cluster is enough for that
	_, err := askQueue(ctx, s.c, queuewire.Describe{Queue: q, Details: only})
	isPattern := errors.Is(CodeOf(err), kerr.InvalidTopicException)
	return !isMissing(err) && !isPattern // a queue that the caller may not see may exist
}
