package apply

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// limitsOf returns the limits that an entry sets, by Kafka's names. 0 removes one.
func limitsOf(q *declared.Quota) (limits map[string]float64, err error) {
	limits = map[string]float64{}
	for _, l := range admin.QuotaLimits {
		if q.Absent {
			limits[l.Key] = 0
		} else if text := *q.Limits()[l.Name]; text != "" {
			if limits[l.Key], err = l.Parse(text); err != nil {
				return nil, fmt.Errorf("%s: %w", l.Name, err)
			}
		}
	}
	return limits, nil
}

func declareQuota(ctx context.Context, c *admin.Client, q *declared.Quota, m declared.Mode) (o declared.Outcome, _ error) {
	limits, err := limitsOf(q)
	if err != nil {
		return o, err
	}
	all, err := admin.ListQuotas(ctx, c)
	if err != nil {
		return o, err
	}
	var has admin.Quota
	wanted := admin.Quota{QuotaEntity: admin.QuotaEntityOf(q.User, q.ClientID, q.Address), Limits: map[string]float64{}}
	if i := slices.IndexFunc(all, func(other admin.Quota) bool { return other.Words() == wanted.Words() }); i >= 0 {
		has = all[i]
	}
	o = q.Outcome(has.Limits != nil)
	for _, l := range admin.QuotaLimits {
		if value, given := limits[l.Key]; given && value != has.Limits[l.Key] {
			wanted.Limits[l.Key] = value
			o.Compare(l.Name, l.Of(has), l.Of(wanted))
		}
	}
	if len(wanted.Limits) == 0 {
		return q.Outcome(!q.Absent), nil
	}
	if m.DryRun {
		return o, admin.CheckQuota(ctx, c, wanted.QuotaEntity, wanted.Limits)
	}
	return o, admin.AlterQuota(ctx, c, wanted.QuotaEntity, wanted.Limits)
}
