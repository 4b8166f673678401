package cluster

import (
	"bytes"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/scram"
)

// setUser gives a user a credential whose bytes are all n.
func setUser(name string, n byte) UserChange {
	key := bytes.Repeat([]byte{n}, scram.SHA256.Size())
	return UserChange{Name: name, Mechanism: scram.SHA256, Credential: &scram.Credential{
		Mechanism: scram.SHA256, Iterations: scram.MinIterations, Salt: key[:8], StoredKey: key, ServerKey: key,
	}}
}

func removeUser(name string, m scram.Mechanism) UserChange {
	return UserChange{Name: name, Mechanism: m}
}

func TestAlterUsers(t *testing.T) {
	c := newTestCluster(t, 1)
	also512 := setUser("alice", 3)
	also512.Mechanism, also512.Credential.Mechanism = scram.SHA512, scram.SHA512
	r := c.must(&AlterUsers{Secret: "first", Items: []UserChange{
		also512, setUser("alice", 1), setUser("bob", 2), removeUser("carol", scram.SHA256), removeUser("bob", scram.SHA512),
	}})
	for at, want := range []*kerr.Error{nil, nil, nil, kerr.ResourceNotFound, kerr.ResourceNotFound} {
		wantError(t, r.Items[at], want, "")
	}
	before := c.Image()
	c.must(&AlterUsers{Secret: "second", Items: []UserChange{setUser("alice", 4), removeUser("bob", scram.SHA256)}})
	alice := c.Image().Credentials("alice")
	if len(alice) != 2 || alice[0].StoredKey[0] != 4 || alice[1].StoredKey[0] != 3 || c.Image().NumUsers() != 1 {
		t.Errorf("%d users; alice has %v", c.Image().NumUsers(), alice)
	}
	if old, ok := before.Credential("alice", scram.SHA256); !ok || old.StoredKey[0] != 1 || before.NumUsers() != 2 {
		t.Errorf("the image of before has changed: %v", old)
	}
	if !bytes.Equal(before.Decoy("x", scram.SHA256).Salt, c.Image().Decoy("x", scram.SHA256).Salt) {
		t.Error("a user who does not exist gets another salt after a change")
	}
	m := NewMachine()
	if err := m.Restore(c.Snapshot()); err != nil || !bytes.Equal(m.Snapshot(), c.Snapshot()) || len(m.Image().Credentials("alice")) != 2 {
		t.Errorf("restored with %d users: %v", m.Image().NumUsers(), err)
	}
	golden(t, "snapshot-5-users", c.Snapshot())
	c.must(&AlterUsers{Items: []UserChange{removeUser("alice", scram.SHA256), removeUser("alice", scram.SHA512)}})
	if c.Image().NumUsers() != 0 || c.Image().Credentials("alice") != nil {
		t.Error("alice is still there")
	}
}

func TestUserRules(t *testing.T) {
	c := newTestCluster(t, 1)
	with := func(change func(*scram.Credential)) UserChange {
		u := setUser("u", 1)
		change(u.Credential)
		return u
	}
	for name, test := range map[string]struct {
		change UserChange
		code   *kerr.Error
	}{
		"good":                {setUser("a,b=c d", 1), nil},
		"no name":             {setUser("", 1), kerr.UnacceptableCredential},
		"a long name":         {setUser(strings.Repeat("u", maxUserName+1), 1), kerr.UnacceptableCredential},
		"unknown mechanism":   {removeUser("u", 3), kerr.UnsupportedSaslMechanism},
		"few iterations":      {with(func(c *scram.Credential) { c.Iterations = 4095 }), kerr.UnacceptableCredential},
		"too many":            {with(func(c *scram.Credential) { c.Iterations = 16385 }), kerr.UnacceptableCredential},
		"no salt":             {with(func(c *scram.Credential) { c.Salt = nil }), kerr.UnacceptableCredential},
		"a key of SHA-512":    {with(func(c *scram.Credential) { c.StoredKey = make([]byte, 64) }), kerr.UnacceptableCredential},
		"another mechanism's": {with(func(c *scram.Credential) { c.Mechanism = 0 }), kerr.UnacceptableCredential},
	} {
		t.Run(name, func(t *testing.T) {
			wantError(t, c.Image().Validate(&AlterUsers{Items: []UserChange{test.change}}), test.code, "")
		})
	}
}
