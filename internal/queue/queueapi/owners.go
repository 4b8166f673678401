package queueapi

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
)

// SubscriptionPrefix is the key prefix of SNS subscriptions.
const SubscriptionPrefix = queue.SubscriptionPrefix

// Charged marks changes as counting against the caller's quota for definitions. A user who may alter the cluster
// has no such quota, and may use the reserved capacity. Define and Declare call Charged themselves.
func (s *Service) Charged(c Caller, changes ...Change) []Change {
	if len(changes) == 0 || s.May(c, Need{Op: OpAlterCluster}) {
		return changes
	}
	changes = slices.Clone(changes)
	for i := range changes {
		if !changes[i].Remove {
			changes[i].ChargeTo = c.Principal.String()
		}
	}
	return changes
}

// RunAs returns a caller as the owner of a push, a subscription or a schedule.
func (s *Service) RunAs(c Caller) *cluster.RunAs {
	return s.queues.Image().RunAs(c.Principal, c.Address.Addr())
}

// Stopped returns an error if the push, subscription or schedule with this key may no longer run on behalf of its owner.
func (s *Service) Stopped(d Definitions, key string) error {
	return classify(s.queues.Stopped(d.image, key), Denied)
}

// Revives reports whether declaring stopped work again makes the caller its owner. That requires the caller to
// have the previous owner's name. Otherwise anybody who applied a file again would restart the work of a deleted
// user.
func (s *Service) Revives(d Definitions, c Caller, key string) bool {
	stored, _ := d.Get(key)
	return s.Stopped(d, key) != nil && stored.RunAs.Principal == c.Principal.String()
}

// AdmitWork returns the error of Stopped, or else how long the work must pause because of its owner's quota.
func (s *Service) AdmitWork(key string) (pause time.Duration, _ error) {
	pause, err := s.queues.AdmitWork(key, 0)
	return pause, classify(err, Denied)
}

// ChargeWork charges a job to the quota of the user who owns a definition.
func (s *Service) ChargeWork(key string, j *Job) {
	s.queues.ChargeWork(key, sizeOf(j.Key, j.Value, j.Headers))
}

// OwnerText formats an owner for display. It returns "" for nil.
func OwnerText(r *cluster.RunAs) string {
	switch {
	case r == nil:
		return ""
	case r.Account == cluster.DeletedAccount:
		return r.Principal + " (deleted)"
	}
	return r.Principal
}

// OwnerChange formats the old and the new owner for display. The texts are equal only if the owners are.
func OwnerChange(before, after *cluster.RunAs) (was, is string) {
	was, is = OwnerText(before), OwnerText(after)
	if was == is && before != nil && after != nil && before.Host != after.Host {
		return was + " from " + before.Host.String(), is + " from " + after.Host.String()
	}
	return was, is
}

// wouldStop lists the background work that a change of users and ACLs would stop. The list is not filtered,
// because a caller who may make such changes could grant itself any permission.
func (s *Service) wouldStop(ctx context.Context, c Caller, change *queuewire.RightsChange) (stops queuewire.Stopping, _ error) {
	if err := s.Allow(c, Need{Op: OpAlterCluster}); err != nil {
		return stops, err
	}
	s.RecentWithin(ctx, queue.ElectionWait)
	image := s.queues.Image()
	after, deleted := rulesAfter(image, change), map[string]bool{}
	for _, name := range change.DeletedUsers {
		deleted[principal.User(name).String()] = true
	}
	if len(deleted)+len(change.AllRulesOf) > 0 {
		stops.WithoutOwner = countWithoutOwner(Definitions{image})
	}
	for w := range queue.AllOwnedWork(image) {
		losesAccount := w.Owner().Account == cluster.StoredAccount && deleted[w.Owner().Principal]
		if !losesAccount && s.queues.Runs(w, after) || !s.queues.Runs(w, image.ACLs()) {
			continue
		}
		stops.Total++
		if len(stops.Listed) < queuewire.MaxStopping {
			stops.Listed = append(stops.Listed, w.Describe())
		}
	}
	return stops, nil
}

// countWithoutOwner counts the pushes, schedules and HTTP subscriptions that were defined before owners were recorded.
func countWithoutOwner(defs Definitions) (n int) {
	for _, prefix := range []string{queue.PushPrefix, cluster.SchedulePrefix, SubscriptionPrefix} {
		for _, d := range defs.Prefix(prefix) {
			if d.RunAs == nil && (prefix != SubscriptionPrefix || postsToURL(d.Value)) {
				n++
			}
		}
	}
	return n
}

func postsToURL(subscription string) bool {
	var s struct{ Protocol string }
	return json.Unmarshal([]byte(subscription), &s) == nil && strings.HasPrefix(s.Protocol, "http")
}

func rulesAfter(image *cluster.Image, change *queuewire.RightsChange) *acl.Image {
	if len(change.AllRulesOf)+len(change.Removed)+len(change.Added) == 0 {
		return image.ACLs()
	}
	var filters []acl.Filter
	for _, r := range change.Removed {
		rule := ruleOf(r)
		filters = append(filters, acl.Filter{ // unlike a comparison, a filter matches all spellings of a host
			Type: rule.Type, Pattern: rule.Pattern, Name: &r.Name, Principal: &r.Principal, Host: &r.Host, Operation: rule.Operation, Permission: rule.Permission,
		})
	}
	var rules []acl.Rule
	for r := range image.ACLRules() {
		if !slices.Contains(change.AllRulesOf, r.Principal.String()) && !slices.ContainsFunc(filters, func(f acl.Filter) bool { return f.Selects(&r) }) {
			rules = append(rules, r)
		}
	}
	for _, r := range change.Added {
		if rule := ruleOf(r); rule.Validate() == nil {
			rules = append(rules, rule)
		}
	}
	return acl.NewImage(slices.Values(rules))
}

func ruleOf(r queuewire.Rule) acl.Rule {
	who, _ := principal.Parse(r.Principal) // an error gives the zero principal, which no valid rule has
	return acl.Rule{
		Type: acl.ResourceType(r.Type), Pattern: acl.PatternType(r.Pattern), Name: r.Name, Principal: who, Host: r.Host,
		Operation: acl.Operation(r.Operation), Permission: acl.Permission(r.Permission),
	}
}
