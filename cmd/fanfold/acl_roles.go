package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
)

const roleWords = `
A role stands for all rules that it needs for a queue:
  --producer QUEUE   publishes jobs
  --worker QUEUE     works on them
  --operator QUEUE   creates, changes, looks into, pauses, purges, rewinds and redrives it`

// roleFlags name the queues for which a user gets a role.
type roleFlags struct{ producer, worker, operator, group string }

func (r *roleFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&r.producer, "producer", "", "the rules to publish to this `queue`")
	flags.StringVar(&r.worker, "worker", "", "the rules to work on this `queue`")
	flags.StringVar(&r.operator, "operator", "", "the rules to manage this `queue` and its dead letters")
	flags.StringVarP(&r.group, "group", "g", "", "share `group` of the queue (default: named as the topic)")
}

func (r *roleFlags) given() bool { return *r != roleFlags{} }

// rights returns operations, type and name of each rule. dead is the operator's dead-letter topic.
func (r *roleFlags) rights(dead string) (all [][]string) {
	if q := r.producer; q != "" {
		all = append(all, []string{"write", "topic", q})
	}
	if q := r.worker; q != "" {
		all = append(all, []string{"read", "topic", q}, []string{"read", "group", cmp.Or(r.group, q)})
	}
	if q := r.operator; q != "" {
		const ofGroups = "read,delete,alter-configs"
		all = append(all, []string{"read,create", "topic", q}, []string{ofGroups, "group", cmp.Or(r.group, q)},
			[]string{"read,write,create,describe-configs", "topic", dead}, []string{ofGroups, "group", dead})
	}
	return all
}

// allRules returns the rules of the arguments, or those of the roles. Brokers know the name of a
// dead-letter topic: without a client it only checks the command line.
func (f *aclFlags) allRules(ctx context.Context, c *admin.Client, args []string) (all []acl.Rule, err error) {
	r := &f.roles
	switch {
	case !r.given() && len(args) < 3:
		return nil, usagef("which rules? write OPERATION RESOURCE [NAME] after the user, or --producer, --worker or --operator QUEUE")
	case !r.given():
		return f.rules(args)
	case r.group != "" && r.worker+r.operator == "":
		return nil, usagef("--group needs --worker or --operator")
	case strings.ContainsAny(r.producer+r.worker+r.operator, ", "):
		return nil, usagef("a role is for one queue, or for all whose names begin alike, such as 'mail*'")
	case len(args) > 1:
		return nil, usagef("a role has its own operations and resources: name only the user")
	}
	dead := r.operator
	if c != nil && r.operator != "" {
		if dead, err = admin.DeadLetterTopic(ctx, c, admin.Queue{Topic: r.operator, Group: cmp.Or(r.group, r.operator)}); err != nil {
			return nil, err
		}
	}
	for _, right := range r.rights(dead) {
		rules, err := f.rules(append([]string{args[0]}, right...))
		if err != nil {
			return nil, err
		}
		for _, rule := range rules {
			if !slices.Contains(all, rule) {
				all = append(all, rule)
			}
		}
	}
	return all, nil
}
