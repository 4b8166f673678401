package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// RightsChange is a change of users and ACLs that is not made yet.
type RightsChange struct {
	DeletedUsers   []string
	AllRulesOf     []string // users who lose all their rules
	Removed, Added []acl.Rule
}

// WouldStop returns a sentence for each push, subscription and schedule that a change would stop. If the brokers
// cannot tell, one sentence says so. Apache Kafka has no such work.
func WouldStop(ctx context.Context, c *Client, change RightsChange) (lines []string) {
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout/2) // the change itself needs time too
	defer cancel()
	asked := queuewire.RightsChange{DeletedUsers: change.DeletedUsers, Removed: wireRules(change.Removed), Added: wireRules(change.Added)}
	for _, user := range change.AllRulesOf {
		asked.AllRulesOf = append(asked.AllRulesOf, ACLUser(user).String())
	}
	a, _, err := c.send(ctx, queuewire.Call{Rights: &asked})
	switch {
	case err != nil:
	case a == nil:
		return nil
	case a.Failure != nil:
		err = a.Failure
	}
	if errors.Is(err, kerr.ClusterAuthorizationFailed) { // so the change will be refused too
		return nil
	}
	if err != nil {
		return []string{"it is not known which pushes, subscriptions and schedules this stops: " + err.Error()}
	}
	for _, w := range a.Stopping.Listed {
		lines = append(lines, fmt.Sprintf("this stops %s, which %s owns (to take it over: %s)", w.What, w.Owner, w.TakeOver))
	}
	if more := a.Stopping.Total - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("this stops %d more pushes, subscriptions or schedules", more))
	}
	if n := a.Stopping.WithoutOwner; n > 0 {
		lines = append(lines, fmt.Sprintf("pushes, subscriptions and schedules of an earlier release have no owner, so they keep running, even if this user created them; "+
			"the cluster has %d (see docs/operation/security.md)", n))
	}
	return lines
}

func wireRules(rules []acl.Rule) (all []queuewire.Rule) {
	for _, r := range rules {
		all = append(all, queuewire.Rule{
			Type: int8(r.Type), Pattern: int8(r.Pattern), Name: r.Name, Principal: r.Principal.String(), Host: r.Host,
			Operation: int8(r.Operation), Permission: int8(r.Permission),
		})
	}
	return all
}
