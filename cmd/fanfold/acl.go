package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/table"
)

const aclWords = `
OPERATION is read, write, create, delete, alter, describe, describe-configs,
alter-configs, cluster-action, idempotent-write or all. Separate several
operations with commas.
RESOURCE is cluster, or one of topic, group and transactional-id followed by a
name. A name that ends with * is a prefix, and * alone matches every name.`

func newACL(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "acl",
		Short: "Manage permissions (ACLs)",
		Long: `Manages ACLs, the rules that control what each user may do with topics and
groups. ACLs are enforced only if the brokers have an authorizer and super
users:

  fanfold serve --set authorizer.class.name=StandardAuthorizer --set super.users=User:admin`,
		Example: `  fanfold acl add alice write topic orders        # alice may produce to orders
  fanfold acl add bob read topic 'orders-*'       # bob may read all these topics,
  fanfold acl add bob read group billing          # as a member of this group
  fanfold acl check bob read topic orders-eu      # show the deciding rule
  fanfold acl list`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newACLAdd(a), newACLList(a), newACLRemove(a), newACLCheck(a))
	return cmd
}

// aclFlags are the parts of rules that have defaults.
type aclFlags struct {
	host  string
	deny  bool
	roles roleFlags
}

func (f *aclFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.host, "host", acl.Any, "apply the rule only to clients at this IP `address` (default: all)")
	cmd.Flags().BoolVar(&f.deny, "deny", false, "deny instead of allow; deny rules take precedence")
	f.roles.add(cmd)
}

func newACLAdd(a *app) *cobra.Command {
	var f aclFlags
	cmd := &cobra.Command{
		Use:   "add USER [OPERATION RESOURCE [NAME]]",
		Short: "Grant or deny a permission to a user",
		Long: `Adds one rule per operation. USER is a user name, or '*' for all users.
` + aclWords + `

Read, write, delete and alter imply describe. A consumer needs read permission
on its group and on its topics. A deny rule overrides every allow rule.
` + roleWords,
		Example: `  fanfold acl add shop --producer emails
  fanfold acl add mailer --worker emails
  fanfold acl add billing --consumer orders --group billing
  fanfold acl add alice write topic orders
  fanfold acl add bob read topic 'orders-*'
  fanfold acl add bob read group billing
  fanfold acl add ops describe,alter cluster
  fanfold acl add '*' all topic secret --deny --host 10.1.2.3`,
		Args:              withUsage(cobra.RangeArgs(1, 4)),
		ValidArgsFunction: completeACL,
	}
	f.add(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := f.allRules(cmd.Context(), nil, args); err != nil {
			return err
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			rules, err := f.allRules(ctx, c, args)
			if err != nil {
				return err
			}
			a.warnOfStops(ctx, c, admin.RightsChange{Added: rules}) // with allow.everyone.if.no.acl.found, any rule may shut others out
			if err := admin.CreateACLs(ctx, c, rules); err != nil {
				var several admin.Failures
				if errors.As(err, &several) {
					return a.report(several)
				}
				return err
			}
			if f.roles.gaps != "" {
				a.note(f.roles.gaps)
			}
			return a.writeACLs(rules, isJSON())
		})
	}
	return cmd
}

func newACLList(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list [RESOURCE [NAME]]",
		Aliases: []string{"ls"},
		Short:   "List rules",
		Long: `Lists ACL rules. Given a resource, such as "topic orders", it lists the rules
that apply to that resource, including prefix and wildcard rules.`,
		Example: `  fanfold acl list
  fanfold acl list topic orders
  fanfold acl list --user alice -o json`,
		Args:              withUsage(cobra.MaximumNArgs(2)),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().StringVar(&a.subjectUser, "user", "", "list only the rules of this `user`; to authenticate, use --login")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		filter := admin.EveryACL()
		if a.subjectUser != "" {
			text := admin.ACLUser(a.subjectUser).String()
			filter.Principal = &text
		}
		if len(args) > 0 {
			kind, err := admin.ACLType(args[0])
			if err != nil {
				return usagef("%v", err)
			}
			if filter.Type = kind; len(args) == 2 {
				filter.Pattern, filter.Name = acl.Match, &args[1]
			}
		}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			rules, err := admin.ListACLs(ctx, c, filter)
			if err != nil {
				return err
			}
			return a.writeACLs(rules, isJSON())
		})
	}
	return cmd
}

func newACLRemove(a *app) *cobra.Command {
	var f aclFlags
	var yes bool
	cmd := &cobra.Command{
		Use:     "remove USER [OPERATION RESOURCE [NAME]]",
		Aliases: []string{"rm", "delete"},
		Short:   "Remove rules",
		Long: `Removes the rules that "acl add" creates with the same arguments. Given only a
user, it removes all of that user's rules. Removing a role keeps the rules that
the user's other roles need.

The command first lists the pushes, subscriptions and schedules that will stop.
In a terminal, it asks for confirmation before stopping them or removing all of
a user's rules, unless you pass --yes.
` + aclWords,
		Example: `  fanfold acl remove alice write topic orders
  fanfold acl remove bob --yes`,
		Args:              withUsage(cobra.RangeArgs(1, 4)),
		ValidArgsFunction: completeACL,
	}
	f.add(cmd)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := f.removal(cmd.Context(), nil, cmd, args); err != nil {
			return err
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			asking, cancel := context.WithTimeout(ctx, a.timeout)
			defer cancel()
			r, err := f.removal(asking, c, cmd, args)
			if err != nil {
				return err
			}
			if err := a.confirmRemoval(ctx, c, r, yes); err != nil {
				return err
			}
			rules, err := a.removeRules(ctx, c, r)
			if err != nil {
				return err
			}
			if len(rules) == 0 && len(r.kept) == 0 && !isJSON() {
				return errors.New("there is no such rule; all rules: fanfold acl list")
			}
			if len(rules) == 0 && !isJSON() {
				a.note("nothing was removed")
				return nil
			}
			if f.roles.given() && len(rules) < len(r.Removed) {
				a.note("some rules of this role did not exist; if the queue had another dead-letter topic, rules for that one are left: fanfold acl list --user " + args[0])
			}
			if f.roles.operator != "" && len(rules) > 0 {
				a.note("an operator's rules include those of a producer and a worker of the queue and its dead letters; if the user is one of these too, add that role again")
			}
			return a.writeACLs(rules, isJSON())
		})
	}
	return cmd
}

func newACLCheck(a *app) *cobra.Command {
	var host string
	cmd := &cobra.Command{
		Use:   "check USER OPERATION RESOURCE [NAME]",
		Short: "Check whether a user has a permission",
		Long: `Reports whether the brokers would allow an operation, and which rule decides
that. The exit status is 0 if it is allowed and 1 if not. The resource does not
have to exist.
` + aclWords,
		Example: `  fanfold acl check alice write topic orders
  fanfold acl check bob read group billing --host 10.1.2.3`,
		Args:              withUsage(cobra.RangeArgs(3, 4)),
		ValidArgsFunction: completeACL,
	}
	cmd.Flags().StringVar(&host, "host", "127.0.0.1", "IP `address` that the user connects from")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rules, err := aclRules(new(aclFlags).words(args))
		if err != nil {
			return err
		}
		r := &rules[0]
		if !admin.IsOneRight(rules) {
			return usagef("specify one operation and one resource")
		}
		ip, err := netip.ParseAddr(host)
		if err != nil {
			return usagef("--host %s is not an IP address", host)
		}
		who := acl.Asker{Principal: r.Principal, Host: acl.PlainAddr(ip)}
		return a.withClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			checked, err := admin.CheckACL(ctx, c, who, r.Operation, r.Type, r.Name)
			if err != nil {
				return err
			}
			if err := a.writeCheckedACL(checked, isJSON()); err != nil {
				return err
			}
			if !checked.Allowed {
				return errSaidNo
			}
			return nil
		})
	}
	return cmd
}

func (a *app) writeCheckedACL(c *admin.CheckedACL, asJSON bool) error {
	if asJSON {
		return a.writeJSON(c)
	}
	answer := "no"
	if c.Allowed {
		answer = "yes"
	}
	text := answer + ": " + printable.Line(c.Reason)
	if r := c.Rule; r != nil {
		text += "\n  " + printable.Line(fmt.Sprintf("%s %s %s on %s, from %s", r.Permission, r.Principal, r.Operation, r.Resource(), hostText(r.Host)))
	}
	if c.Note != "" {
		text += "\nnote: " + c.Note
	}
	return a.say("%s", text)
}

func (a *app) writeACLs(rules []acl.Rule, asJSON bool) error {
	all := make([]admin.ACL, len(rules))
	for i := range rules {
		all[i] = admin.ACLOf(&rules[i])
	}
	if asJSON {
		return a.writeJSON(all)
	}
	t := a.newTable(table.Left("PRINCIPAL"), table.Left("PERMISSION"), table.Left("OPERATION"), table.Left("RESOURCE"), table.Left("HOST"))
	for i := range all {
		r := &all[i]
		t.Row(r.Principal, r.Permission, r.Operation, r.Resource(), r.Host)
	}
	return t.Write(a.stdout)
}

func hostText(host string) string {
	if host == acl.Any {
		return "everywhere"
	}
	return host
}

// words returns the arguments of a rule, of which only the user must be there.
func (f *aclFlags) words(args []string) admin.ACLWords {
	args = append(slices.Clone(args), "", "", "")
	return admin.ACLWords{User: args[0], Operations: args[1], Type: args[2], Name: args[3], Host: f.host, Deny: f.deny}
}

// aclRules returns the rules of some rights. A mistake in them is one of the command line.
func aclRules(rights ...admin.ACLWords) ([]acl.Rule, error) {
	rules, err := admin.RulesOf(rights)
	if err != nil {
		return nil, usagef("%v", err)
	}
	return rules, nil
}

// aclRemoval is what `acl remove` is about to do.
type aclRemoval struct {
	admin.RightsChange
	kept []string // a sentence for each rule that another role needs
}

// removal selects the rules that allRules returns, without those that the user's other roles need. With a user
// alone, it selects all for that user. Without a client it only checks the command line.
func (f *aclFlags) removal(ctx context.Context, c *admin.Client, cmd *cobra.Command, args []string) (r aclRemoval, err error) {
	if len(args) == 1 && !f.roles.given() {
		if cmd.Flags().Changed("host") || f.deny {
			return r, usagef("--host and --deny need an operation and a resource")
		}
		r.AllRulesOf = args
		return r, nil
	}
	if len(args) == 2 {
		return r, usagef("the resource is missing; usage: %s", cmd.UseLine())
	}
	if c != nil && f.roles.given() {
		r.Removed, r.kept, err = f.roles.named().Removable(ctx, c, f.words(args))
	} else {
		r.Removed, err = f.allRules(ctx, c, args)
	}
	return r, err
}

// removeRules returns the rules that it has removed.
func (a *app) removeRules(ctx context.Context, c *admin.Client, r aclRemoval) ([]acl.Rule, error) {
	var filters []acl.Filter
	for _, user := range r.AllRulesOf {
		all := admin.EveryACL()
		all.Principal = new(admin.ACLUser(user).String())
		filters = append(filters, all)
	}
	for _, rule := range r.Removed {
		filters = append(filters, admin.OnlyACL(rule))
	}
	if len(filters) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return admin.DeleteACLs(ctx, c, filters)
}

// confirmRemoval says what stays and what stops. It asks before all rules of a user go, and before work stops.
func (a *app) confirmRemoval(ctx context.Context, c *admin.Client, r aclRemoval, yes bool) error {
	for _, line := range r.kept {
		a.note(printable.Line(line))
	}
	if len(r.kept) > 0 {
		a.note("the user keeps these permissions; to remove such a rule anyway, specify its operation and resource instead of the role")
	}
	stops := a.warnOfStops(ctx, c, r.RightsChange)
	if len(r.AllRulesOf) > 0 {
		return a.confirmed(ctx, yes, fmt.Sprintf("Remove all rules for %s?", admin.ACLUser(r.AllRulesOf[0])), "nothing was removed")
	}
	return a.confirmed(ctx, yes || !stops, "Remove the rules?", "nothing was removed")
}

// warnOfStops says which pushes, subscriptions and schedules a change will stop, and reports whether it has said anything.
func (a *app) warnOfStops(ctx context.Context, c *admin.Client, change admin.RightsChange) bool {
	lines := admin.WouldStop(ctx, c, change)
	for _, line := range lines {
		a.note("warning: " + printable.Line(line))
	}
	return len(lines) > 0
}

// completeACL offers the words of rules.
func completeACL(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	switch len(args) {
	case 1:
		return []string{"read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "all"}, cobra.ShellCompDirectiveNoFileComp
	case 2:
		return []string{"topic", "group", "cluster", "transactional-id"}, cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}
