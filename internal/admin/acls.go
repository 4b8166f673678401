package admin

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// ACL is a rule about who may do what, in the words of commands.
type ACL struct {
	Principal  string `json:"principal"`
	Permission string `json:"permission"` // allow or deny
	Operation  string `json:"operation"`
	Type       string `json:"resource_type"`
	Name       string `json:"resource_name"`
	Pattern    string `json:"pattern_type"` // literal or prefixed
	Host       string `json:"host"`
}

// ACLOf returns a rule in the words of commands.
func ACLOf(r *acl.Rule) ACL {
	return ACL{
		Principal: r.Principal.String(), Permission: strings.ToLower(r.Permission.String()), Operation: acl.OperationName(r.Operation),
		Type: TypeWord(r.Type), Name: r.Name, Pattern: strings.ToLower(r.Pattern.String()), Host: r.Host,
	}
}

// TypeWord returns a resource type as commands take it, such as transactional-id.
func TypeWord(kind acl.ResourceType) string {
	return strings.ToLower(strings.ReplaceAll(kind.String(), "_", "-"))
}

// CreateACLs adds rules. Those that exist already stay.
func CreateACLs(ctx context.Context, c *Client, rules []acl.Rule) error {
	const doing = "add ACLs"
	req := kmsg.NewPtrCreateACLsRequest()
	for _, r := range rules {
		one := kmsg.NewCreateACLsRequestCreation()
		one.ResourceType, one.ResourceName, one.ResourcePatternType = r.Type, r.Name, r.Pattern
		one.Principal, one.Host, one.Operation, one.PermissionType = r.Principal.String(), r.Host, r.Operation, r.Permission
		req.Creations = append(req.Creations, one)
	}
	kresp, err := c.change(ctx, req)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	var failures Failures
	for i, r := range kresp.(*kmsg.CreateACLsResponse).Results {
		if err := answerError(doing, r.ErrorCode, r.ErrorMessage); err != nil && i < len(rules) {
			if hint := aclHint(err); hint != nil {
				return hint
			}
			failures.add(fmt.Errorf("%s: %w", &rules[i], err))
		}
	}
	if len(failures) > 0 {
		return failures
	}
	return nil
}

// aclHint returns an error that is the same for all ACLs of a request, in words of its own.
func aclHint(err error) error {
	switch {
	case errors.Is(err, kerr.SecurityDisabled):
		return fmt.Errorf("ACLs are off: all operations are allowed; set authorizer.class.name=StandardAuthorizer and super.users on all brokers, and restart them (%w)", kerr.SecurityDisabled)
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return err
	}
	return nil
}

// EveryACL is a filter that selects all rules.
func EveryACL() acl.Filter {
	return acl.Filter{
		Type: kmsg.ACLResourceTypeAny, Pattern: acl.AnyPattern, Operation: kmsg.ACLOperationAny, Permission: kmsg.ACLPermissionTypeAny,
	}
}

// ListACLs returns the rules that a filter selects, in their order.
func ListACLs(ctx context.Context, c *Client, f acl.Filter) ([]acl.Rule, error) {
	const doing = "list ACLs"
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourceName, req.ResourcePatternType = f.Type, f.Name, f.Pattern
	req.Principal, req.Host, req.Operation, req.PermissionType = f.Principal, f.Host, f.Operation, f.Permission
	kresp, err := c.askAny(ctx, req)
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	resp := kresp.(*kmsg.DescribeACLsResponse)
	if err := answerError(doing, resp.ErrorCode, resp.ErrorMessage); err != nil {
		if hint := aclHint(err); hint != nil {
			return nil, hint
		}
		return nil, err
	}
	var rules []acl.Rule
	for _, r := range resp.Resources {
		for _, one := range r.ACLs {
			rules = append(rules, ruleOf(r.ResourceType, r.ResourcePatternType, r.ResourceName, one.Principal, one.Host, one.Operation, one.PermissionType))
		}
	}
	slices.SortFunc(rules, acl.Compare)
	return rules, nil
}

func ruleOf(kind acl.ResourceType, pattern acl.PatternType, name, who, host string, op acl.Operation, permission acl.Permission) acl.Rule {
	p, err := principal.Parse(who)
	if err != nil { // other brokers may have such rules
		p = principal.Principal{Name: who}
	}
	return acl.Rule{Type: kind, Pattern: pattern, Name: name, Principal: p, Host: host, Operation: op, Permission: permission}
}

// DeleteACLs removes the rules that filters select, and returns them.
func DeleteACLs(ctx context.Context, c *Client, filters []acl.Filter) ([]acl.Rule, error) {
	const doing = "remove ACLs"
	req := kmsg.NewPtrDeleteACLsRequest()
	for _, f := range filters {
		one := kmsg.NewDeleteACLsRequestFilter()
		one.ResourceType, one.ResourceName, one.ResourcePatternType = f.Type, f.Name, f.Pattern
		one.Principal, one.Host, one.Operation, one.PermissionType = f.Principal, f.Host, f.Operation, f.Permission
		req.Filters = append(req.Filters, one)
	}
	kresp, err := c.change(ctx, req)
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	var rules []acl.Rule
	for _, r := range kresp.(*kmsg.DeleteACLsResponse).Results {
		if err := answerError(doing, r.ErrorCode, r.ErrorMessage); err != nil {
			if hint := aclHint(err); hint != nil {
				return rules, hint
			}
			return rules, err
		}
		for _, m := range r.MatchingACLs {
			if err := answerError(doing, m.ErrorCode, m.ErrorMessage); err != nil {
				return rules, err
			}
			rules = append(rules, ruleOf(m.ResourceType, m.ResourcePatternType, m.ResourceName, m.Principal, m.Host, m.Operation, m.PermissionType))
		}
	}
	slices.SortFunc(rules, acl.Compare)
	return slices.Compact(rules), nil
}

// CheckedACL says whether somebody may do something, and by which rule.
type CheckedACL struct {
	Allowed bool   `json:"allowed"`
	Reason  string `json:"reason"`
	Rule    *ACL   `json:"rule"` // null: no rule decided it
	// Note says what could not be found out.
	Note string `json:"note"`
}

// CheckACL finds out whether somebody may do an operation, as the brokers would decide it.
func CheckACL(ctx context.Context, c *Client, who acl.Asker, op acl.Operation, kind acl.ResourceType, name string) (*CheckedACL, error) {
	rules, err := ListACLs(ctx, c, EveryACL())
	if errors.Is(err, kerr.SecurityDisabled) {
		return &CheckedACL{Allowed: true, Reason: "ACLs are off: all operations are allowed"}, nil
	}
	if err != nil {
		return nil, err
	}
	policy, note := aclPolicy(ctx, c)
	d := acl.Explain(iter.Seq[acl.Rule](slices.Values(rules)), policy, who, op, kind, name)
	checked := &CheckedACL{Allowed: d.Allowed, Reason: d.Reason, Note: note}
	if d.Rule != nil {
		rule := ACLOf(d.Rule)
		checked.Rule = &rule
	}
	return checked, nil
}

// aclPolicy asks a broker for its super users, and what happens if no rule covers a resource.
func aclPolicy(ctx context.Context, c *Client) (policy *acl.Policy, note string) {
	policy = &acl.Policy{SuperUsers: map[principal.Principal]bool{}}
	nodes, err := RunningBrokers(ctx, c, nil)
	if err == nil && len(nodes) == 0 {
		err = errors.New("no broker is up")
	}
	var described *BrokerConfigs
	if err == nil {
		described, err = describeBroker(ctx, c, nodes[0], "super.users", "allow.everyone.if.no.acl.found")
	}
	if err != nil {
		return policy, "the super users are not known: " + err.Error()
	}
	for _, d := range described.Configs {
		switch value := orEmpty(d.Value); d.Name {
		case "super.users":
			for user := range strings.SplitSeq(value, ";") {
				if p, err := principal.Parse(strings.TrimSpace(user)); err == nil {
					policy.SuperUsers[p] = true
				}
			}
		case "allow.everyone.if.no.acl.found":
			policy.AllowUncovered = value == "true"
		}
	}
	return policy, ""
}
