package cluster

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/protocol"
)

// Limits of quotas.
const (
	maxQuotas       = 10_000
	maxQuotaChanges = 10_000
	maxQuotaName    = 4096 // bytes
)

// Quotas returns the quotas of all entities. It must not be changed.
func (i *Image) Quotas() quota.Set { return i.quotas }

// AlterQuotas sets or removes quotas.
type AlterQuotas struct{ Changes []QuotaChange }

// QuotaChange sets a quota of an entity, or removes it with the value 0.
type QuotaChange struct {
	Of    quota.Entity
	Kind  quota.Kind
	Value float64
}

func (c *AlterQuotas) check(*Image) error { return nil }

func (c *AlterQuotas) validate(i *Image) error {
	if len(c.Changes) > maxQuotaChanges {
		return protocol.Errorf(kerr.PolicyViolation, "%d changes of quotas at once are more than %d", len(c.Changes), maxQuotaChanges)
	}
	for _, change := range c.Changes {
		err := change.Of.Validate()
		if err == nil && change.Value != 0 {
			err = change.Of.Fits(change.Kind, change.Value)
		}
		if err != nil {
			return protocol.Errorf(kerr.InvalidRequest, "%v", err)
		}
		if len(change.Of.User.Name) > maxQuotaName || len(change.Of.Client.Name) > maxQuotaName {
			return protocol.Errorf(kerr.InvalidRequest, "a name is longer than %d bytes", maxQuotaName)
		}
	}
	if len(i.quotas)+len(c.Changes) > maxQuotas && len(i.With(c).quotas) > maxQuotas {
		return protocol.Errorf(kerr.PolicyViolation, "there would be quotas for more than %d users, client ids and addresses: use defaults", maxQuotas)
	}
	return nil
}

func (c *AlterQuotas) apply(i *Image) Result {
	after := make(quota.Set, len(i.quotas)+len(c.Changes))
	for of, limits := range i.quotas {
		after[of] = limits
	}
	for _, change := range c.Changes {
		limits := after[change.Of]
		if int(change.Kind) >= len(limits) {
			continue
		}
		limits[change.Kind] = change.Value
		if after[change.Of] = limits; limits == (quota.Limits{}) {
			delete(after, change.Of)
		}
	}
	i.quotas = after
	return Result{}
}

func (c *AlterQuotas) encodeBody(w *writer) { w.quotas(c.Changes) }

func (c *AlterQuotas) decodeBody(r *reader, _ byte) { c.Changes = r.quotas() }

func (w *writer) quotas(changes []QuotaChange) {
	w.count(len(changes))
	for _, change := range changes {
		for _, part := range []quota.Part{change.Of.User, change.Of.Client, change.Of.IP} {
			w.byte(byte(part.Match))
			w.string(part.Name)
		}
		w.byte(byte(change.Kind))
		w.uint(math.Float64bits(change.Value))
	}
}

func (r *reader) quotas() []QuotaChange {
	changes := make([]QuotaChange, r.count(8))
	part := func() quota.Part { return quota.Part{Match: quota.Match(r.Uint8()), Name: r.string()} }
	for at := range changes {
		changes[at] = QuotaChange{Of: quota.Entity{User: part(), Client: part(), IP: part()}, Kind: quota.Kind(r.Uint8()), Value: math.Float64frombits(r.Uvarint())}
	}
	return changes
}

// quotaList returns the quotas in an order that is always the same.
func (i *Image) quotaList() []QuotaChange {
	var all []QuotaChange
	for of, limits := range i.quotas {
		for kind, value := range limits {
			if value != 0 {
				all = append(all, QuotaChange{of, quota.Kind(kind), value})
			}
		}
	}
	part := func(a, b quota.Part) int {
		return cmp.Or(cmp.Compare(a.Match, b.Match), strings.Compare(a.Name, b.Name))
	}
	slices.SortFunc(all, func(a, b QuotaChange) int {
		return cmp.Or(part(a.Of.User, b.Of.User), part(a.Of.Client, b.Of.Client), part(a.Of.IP, b.Of.IP), cmp.Compare(a.Kind, b.Kind))
	})
	return all
}
