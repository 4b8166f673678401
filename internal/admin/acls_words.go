package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// ACLWords are rules as people write them: alice, "read,write", topic, "orders-*".
type ACLWords struct {
	User       string // a name, User:NAME, or * for everybody
	Operations string // separated by commas
	Type       string
	Name       string // a * at its end stands for all that begin so; "" for the cluster
	Host       string // "": all
	Deny       bool
}

// Rules returns a rule for each operation.
func (w ACLWords) Rules() ([]acl.Rule, error) {
	kind, err := ACLType(w.Type)
	if err != nil {
		return nil, err
	}
	r := acl.Rule{
		Type: kind, Pattern: acl.Literal, Name: acl.ClusterName, Principal: ACLUser(w.User),
		Host: cmp.Or(w.Host, acl.Any), Permission: acl.Allow,
	}
	switch {
	case kind == acl.Cluster && w.Name != "" && w.Name != acl.ClusterName:
		return nil, errors.New("the cluster has no name")
	case kind != acl.Cluster && w.Name == "":
		return nil, fmt.Errorf("the %s name is missing; specify a name, or '*' for all", w.Type)
	case kind != acl.Cluster:
		r.Name = w.Name
		if prefix, ok := strings.CutSuffix(r.Name, acl.Any); ok && prefix != "" {
			r.Name, r.Pattern = prefix, acl.Prefixed
		}
	}
	if w.Deny {
		r.Permission = acl.Deny
	}
	known := acl.Supported(kind)
	if kind == acl.Cluster {
		known |= acl.Set(acl.Read) // for backups; Kafka does not have it
	}
	var rules []acl.Rule
	for word := range strings.SplitSeq(w.Operations, ",") {
		if r.Operation, err = acl.ParseOperation(word); err != nil {
			return nil, fmt.Errorf("there is no operation %q; valid operations: %s, all", word, operationNames(known))
		}
		if r.Operation != acl.All && !known.Has(r.Operation) {
			return nil, fmt.Errorf("%s does not apply to a %s; valid operations: %s, all", acl.OperationName(r.Operation), w.Type, operationNames(known))
		}
		if err := r.Validate(); err != nil {
			return nil, err
		}
		rules = append(rules, r)
	}
	return rules, nil
}

func operationNames(ops acl.Operations) string {
	var names []string
	for _, op := range ops.All() {
		names = append(names, acl.OperationName(op))
	}
	return strings.Join(names, ", ")
}

// ACLUser reads a principal: a user's name, or Kafka's form User:NAME.
func ACLUser(text string) principal.Principal {
	return principal.User(strings.TrimPrefix(text, principal.UserType+":"))
}

// ACLType reads a type of resources.
func ACLType(word string) (acl.ResourceType, error) {
	kind, err := kmsg.ParseACLResourceType(word)
	if err != nil || acl.Supported(kind) == 0 {
		return 0, fmt.Errorf("unknown resource type %q; use cluster, topic, group or transactional-id", word)
	}
	return kind, nil
}

// Resource returns what a rule is about, as people write it.
func (a ACL) Resource() string {
	switch {
	case a.Type == "cluster":
		return a.Type
	case a.Pattern == "prefixed":
		return a.Type + " " + a.Name + "*"
	}
	return a.Type + " " + a.Name
}

// IsOneRight reports whether rules name one operation and one resource, as CheckACL needs them.
func IsOneRight(rules []acl.Rule) bool {
	return len(rules) == 1 && rules[0].Operation != acl.All && rules[0].Pattern == acl.Literal && rules[0].Name != acl.Any
}

// OnlyACL returns a filter that selects this rule and no other.
func OnlyACL(r acl.Rule) acl.Filter {
	who := r.Principal.String()
	return acl.Filter{Type: r.Type, Pattern: r.Pattern, Name: &r.Name, Principal: &who, Host: &r.Host, Operation: r.Operation, Permission: r.Permission}
}

// Roles name the queues for which a user gets all the rules that a role needs.
type Roles struct {
	Producer, Worker, Observer, Operator string
	Group                                string // "": named as the topic
	Backup                               bool   // for the whole cluster
}

// Rights returns the rights of the roles, with the user and the host of w, and a sentence for all that they cannot
// cover. Brokers know where dead letters go. Without a client, the queue's own name stands in for that.
func (r Roles) Rights(ctx context.Context, c *Client, w ACLWords) (all []ACLWords, gaps []string, err error) {
	if r.Backup {
		all = append(all, w.to("read", "cluster", ""))
	}
	if q := r.Producer; q != "" {
		all = append(all, w.to("write", "topic", q))
	}
	if q := r.Worker; q != "" {
		all = append(all, w.to("read", "topic", q), w.to("read", "group", cmp.Or(r.Group, q)))
	}
	if q := r.Observer; q != "" {
		all = append(all, w.to("read", "topic", q), w.to("describe", "group", cmp.Or(r.Group, q)))
	}
	if r.Operator == "" {
		return all, nil, nil
	}
	q := r.operated()
	dead := deadTargets{covered: []string{q.Topic}}
	if c != nil {
		if dead, err = deadTargetsOf(ctx, c, q, w.User); err != nil {
			return nil, nil, err
		}
	}
	all = append(all, w.to("read,write,create,alter-configs", "topic", q.Topic), w.to(operatorOfGroups, "group", q.Group))
	for _, topic := range dead.covered {
		all = append(all, w.toDeadLetters(topic)...)
	}
	if dead.route != "" {
		all = append(all, w.to("write", "topic", dead.route))
	}
	return all, dead.gaps, nil
}

func (r Roles) operated() Queue { return Queue{Topic: r.Operator, Group: cmp.Or(r.Group, r.Operator)} }

const operatorOfGroups = "read,delete,alter-configs"

// to returns a right with the user and the host of w.
func (w ACLWords) to(operations, kind, name string) ACLWords {
	w.Operations, w.Type, w.Name = operations, kind, name
	return w
}

// toDeadLetters returns the rights of an operator to a topic that has dead letters.
func (w ACLWords) toDeadLetters(topic string) []ACLWords {
	return []ACLWords{w.to("read,write,create,describe-configs", "topic", topic), w.to(operatorOfGroups, "group", topic)}
}

// RulesOf returns the rules of several rights, each once.
func RulesOf(rights []ACLWords) (all []acl.Rule, err error) {
	for _, w := range rights {
		rules, err := w.Rules()
		if err != nil {
			return nil, err
		}
		for _, rule := range rules {
			if !slices.Contains(all, rule) {
				all = append(all, rule)
			}
		}
	}
	return all, nil
}

// RuleText returns a rule as one line.
func RuleText(r acl.Rule) string {
	a := ACLOf(&r)
	return strings.TrimSuffix(fmt.Sprintf("%s %s %s from %s", a.Permission, a.Operation, a.Resource(), a.Host), " from "+acl.Any)
}
