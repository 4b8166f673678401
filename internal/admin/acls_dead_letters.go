package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
)

// deadTargets is where the dead letters of a queue go, for the role of its operator.
type deadTargets struct {
	covered []string // topics
	// route is the name by which AMQP routes them, or "". To declare the queue, its operator must write to it. Whoever
	// reads an exchange can bind a queue to it, and would get the dead letters of other queues.
	route     string
	uncovered []string // the route, and the topics that have jobs of others too
	gaps      []string // sentences for the user
}

// deadTargetsOf asks for nothing but setting.DeadLetters. The right to alter the cluster is enough for that.
func deadTargetsOf(ctx context.Context, c *Client, q Queue, user string) (dead deadTargets, _ error) {
	name, d, err := deadLetterConfig(ctx, c, q)
	if err != nil && !isMissing(err) && !errors.Is(CodeOf(err), kerr.InvalidTopicException) { // the name may be a pattern
		return dead, err
	}
	if name != "" && !d.Routed {
		dead.covered = []string{name}
		if len(d.RoutedTo) > 0 { // only a caller who may alter the cluster learns who else uses them
			dead.gaps = []string{fmt.Sprintf("the role might not cover the dead letters of %s: AMQP routes them, and only a user who may alter the cluster can see whether others use the same queues", q)}
		}
		return dead, nil
	}
	// `queue create` would make this topic. A queue that a policy routes may have it already, and uses it when that is gone.
	prefix, err := queuemake.DeadPrefix(ctx, explaining{c})
	dead.covered = []string{prefix + q.Topic}
	if !d.Routed {
		return dead, err
	}
	dead.route, dead.uncovered = name, []string{name}
	if len(d.RoutedTo) == 0 {
		dead.gaps = []string{fmt.Sprintf("the role does not cover the dead letters of %s: AMQP routes them to %s, which leads to no stored queue; bind one, and grant the role again", q, name)}
	}
	for _, topic := range d.RoutedTo {
		why := d.Shared[topic]
		if why == "" {
			dead.covered = append(dead.covered, topic)
			continue
		}
		dead.uncovered = append(dead.uncovered, topic)
		dead.gaps = append(dead.gaps, fmt.Sprintf("the role does not cover the dead letters in %s, because %s; give %s a queue of its own for them, "+
			"or let the user manage all jobs there: fanfold acl add %s --operator %[1]s", topic, why, q, user))
	}
	return dead, err
}

// deadLetterConfig returns the value of setting.DeadLetters, and what the brokers say about a route.
func deadLetterConfig(ctx context.Context, c *Client, q Queue) (name string, d queuewire.Described, _ error) {
	only := queuewire.Details{Configs: true, ConfigNames: []string{setting.DeadLetters}}
	switch a, err := c.call(ctx, q, queuewire.Call{Describe: &queuewire.Describe{Queue: q, Details: only, RoutedTo: true}}); {
	case err != nil:
		return "", d, err
	case a == nil:
		configs, denied, err := visibleGroupConfigs(ctx, c, []string{q.Group}, setting.DeadLetters)
		return configs[q.Group].Value(setting.DeadLetters), d, cmp.Or(err, denied[q.Group])
	case a.Described.ConfigsHidden:
		return "", d, Denied(kerr.GroupAuthorizationFailed, "describe-configs group "+q.Group)
	default:
		for _, config := range a.Described.Configs {
			name = orEmpty(config.Value)
		}
		return name, a.Described, nil
	}
}
