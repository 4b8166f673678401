package cluster

import (
	"iter"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/tree"
	"github.com/fanfold/fanfold/protocol"
)

// maxACLs limits the rules of a cluster. Each node looks at all of them when one changes.
const maxACLs = 50_000

// aclSet has the rules about who may do what. A change makes a new one.
type aclSet struct {
	rules tree.Map[acl.Rule, struct{}]
	// image is made when somebody asks for the first time, because nodes without an
	// authorizer never do.
	image func() *acl.Image
}

var noACLs = newACLSet(tree.New[acl.Rule, struct{}](acl.Compare))

func newACLSet(rules tree.Map[acl.Rule, struct{}]) *aclSet {
	s := &aclSet{rules: rules}
	s.image = sync.OnceValue(func() *acl.Image { return acl.NewImage(s.all()) })
	return s
}

func (s *aclSet) all() iter.Seq[acl.Rule] {
	return func(yield func(acl.Rule) bool) {
		for r := range tree.All(s.rules) {
			if !yield(r) {
				return
			}
		}
	}
}

// ACLs returns the rules about who may do what, ready to be looked up.
func (i *Image) ACLs() *acl.Image { return i.acls.image() }

// ACLRules walks these rules in the order of [acl.Compare].
func (i *Image) ACLRules() iter.Seq[acl.Rule] { return i.acls.all() }

// NumACLs is how many rules there are.
func (i *Image) NumACLs() int { return tree.Len(i.acls.rules) }

// CreateACLs adds rules about who may do what. Those that exist already stay as they are.
type CreateACLs struct{ Rules []acl.Rule }

// DeleteACLs removes exactly these rules. Those that do not exist are skipped. It needs the
// same feature level.
type DeleteACLs struct{ Rules []acl.Rule }

func (c *CreateACLs) check(*Image) error { return nil }
func (c *DeleteACLs) check(*Image) error { return nil }

func (c *CreateACLs) validate(i *Image) error {
	for at := range c.Rules {
		if err := c.Rules[at].Validate(); err != nil {
			return protocol.Errorf(kerr.InvalidRequest, "%v", err)
		}
	}
	if n := i.NumACLs() + len(c.Rules); n > maxACLs {
		return protocol.Errorf(kerr.PolicyViolation, "the cluster would have %d ACLs, and at most %d are allowed: use prefixes or User:* to combine rules", n, maxACLs)
	}
	return nil
}

func (c *DeleteACLs) validate(*Image) error { return nil }

func (c *CreateACLs) apply(i *Image) Result {
	rules := i.acls.rules
	for _, r := range c.Rules {
		rules = tree.With(rules, r, struct{}{})
	}
	i.acls = newACLSet(rules)
	return Result{}
}

func (c *DeleteACLs) apply(i *Image) Result {
	rules := i.acls.rules
	for _, r := range c.Rules {
		rules = tree.Without(rules, r)
	}
	i.acls = newACLSet(rules)
	return Result{}
}

func (c *CreateACLs) encodeBody(w *writer)         { w.aclRules(c.Rules) }
func (c *CreateACLs) decodeBody(r *reader, _ byte) { c.Rules = r.aclRules() }
func (c *DeleteACLs) encodeBody(w *writer)         { w.aclRules(c.Rules) }
func (c *DeleteACLs) decodeBody(r *reader, _ byte) { c.Rules = r.aclRules() }

func (w *writer) aclRules(rules []acl.Rule) {
	w.count(len(rules))
	for at := range rules {
		w.aclRule(&rules[at])
	}
}

func (w *writer) aclRule(r *acl.Rule) {
	w.byte(byte(r.Type))
	w.byte(byte(r.Pattern))
	w.string(r.Name)
	w.string(r.Principal.Type)
	w.string(r.Principal.Name)
	w.string(r.Host)
	w.byte(byte(r.Operation))
	w.byte(byte(r.Permission))
}

func (r *reader) aclRules() []acl.Rule {
	rules := make([]acl.Rule, r.count(8))
	for at := range rules {
		rules[at] = r.aclRule()
	}
	return rules
}

func (r *reader) aclRule() acl.Rule {
	return acl.Rule{
		Type: acl.ResourceType(r.Uint8()), Pattern: acl.PatternType(r.Uint8()), Name: r.string(),
		Principal: principal.Principal{Type: r.string(), Name: r.string()}, Host: r.string(),
		Operation: acl.Operation(r.Uint8()), Permission: acl.Permission(r.Uint8()),
	}
}
