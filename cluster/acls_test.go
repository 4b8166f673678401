package cluster

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

func testACLs() []acl.Rule {
	return []acl.Rule{
		{Type: acl.Topic, Pattern: acl.Literal, Name: "t", Principal: principal.User("alice"), Host: acl.Any, Operation: acl.Write, Permission: acl.Allow},
		{Type: acl.Topic, Pattern: acl.Prefixed, Name: "t", Principal: acl.Everyone, Host: "::1", Operation: acl.All, Permission: acl.Deny},
	}
}

func TestACLs(t *testing.T) {
	c := everyKindOfState(t)
	may := func(op acl.Operation) bool {
		return c.Image().ACLs().Allowed(&acl.Policy{}, acl.Asker{Principal: principal.User("alice"), Host: netip.MustParseAddr("127.0.0.1")}, acl.Topic, "t").Has(op)
	}
	before := c.Image()
	c.must(&CreateACLs{Rules: testACLs()})
	c.must(&CreateACLs{Rules: testACLs()[:1]}) // again
	if !may(acl.Write) || may(acl.Read) || c.Image().NumACLs() != 2 || before.NumACLs() != 0 {
		t.Errorf("%d ACLs; write %v, read %v; %d before", c.Image().NumACLs(), may(acl.Write), may(acl.Read), before.NumACLs())
	}
	golden(t, "snapshot-5", c.Snapshot())
	m := NewMachine()
	if err := m.Restore(c.Snapshot()); err != nil || !slices.Equal(slices.Collect(m.Image().ACLRules()), testACLs()) || !bytes.Equal(m.Snapshot(), c.Snapshot()) {
		t.Errorf("restored with %v: %v", slices.Collect(m.Image().ACLRules()), err)
	}
	c.must(&DeleteACLs{Rules: testACLs()[:1]})
	c.must(&DeleteACLs{Rules: testACLs()[:1]}) // again
	if may(acl.Write) || c.Image().NumACLs() != 1 {
		t.Errorf("%d ACLs are left; write %v", c.Image().NumACLs(), may(acl.Write))
	}
	c.must(&DeleteACLs{Rules: testACLs()})
	if version := c.Snapshot()[len(snapshotMagic)]; version != 3 {
		t.Errorf("without ACLs, version %d is written, which older nodes may not know", version)
	}
}

func TestACLRefusals(t *testing.T) {
	i := everyKindOfState(t).Image()
	bad := testACLs()
	bad[1].Host = "example.com"
	if err := i.Validate(&CreateACLs{Rules: bad}); !errors.Is(err, kerr.InvalidRequest) {
		t.Errorf("a host's name: %v", err)
	}
	if err := i.Validate(&CreateACLs{Rules: make([]acl.Rule, 0, 1)}); err != nil {
		t.Errorf("no rules: %v", err)
	}
	many := make([]acl.Rule, maxACLs+1)
	for at := range many {
		many[at] = testACLs()[0]
	}
	if err := i.Validate(&CreateACLs{Rules: many}); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("too many rules: %v", err)
	}
}
