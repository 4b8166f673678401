package cluster

import (
	"bytes"
	"errors"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/quota"
)

func testQuotas() []QuotaChange {
	return []QuotaChange{
		{quota.Entity{User: quota.One("alice"), Client: quota.Part{Match: quota.Default}}, quota.ConsumerBytes, 1.5},
		{quota.Entity{IP: quota.One("::1")}, quota.Connections, 7},
	}
}

func TestQuotas(t *testing.T) {
	c := everyKindOfState(t)
	c.must(&AlterQuotas{Changes: testQuotas()})
	alice := testQuotas()[0].Of
	if got := c.Image().Quotas()[alice]; len(c.Image().Quotas()) != 2 || got != (quota.Limits{quota.ConsumerBytes: 1.5}) {
		t.Errorf("the quotas are %v", c.Image().Quotas())
	}
	golden(t, "snapshot-5-quotas", c.Snapshot())
	m := NewMachine()
	if err := m.Restore(c.Snapshot()); err != nil || len(m.Image().Quotas()) != 2 || !bytes.Equal(m.Snapshot(), c.Snapshot()) {
		t.Errorf("restored with %v: %v", m.Image().Quotas(), err)
	}
	before := c.Image()
	c.must(&AlterQuotas{Changes: []QuotaChange{{Of: alice, Kind: quota.ConsumerBytes}}})
	if len(c.Image().Quotas()) != 1 || len(before.Quotas()) != 2 {
		t.Errorf("%d quotas are left, and there were %d", len(c.Image().Quotas()), len(before.Quotas()))
	}
	bad := testQuotas()
	bad[0].Value = math.NaN()
	if err := c.Image().Validate(&AlterQuotas{Changes: bad}); !errors.Is(err, kerr.InvalidRequest) {
		t.Errorf("a quota that is no number: %v", err)
	}
}
