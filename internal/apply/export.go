package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// Export returns a file that declares what the cluster has, and notes on what it leaves out. It fails if the caller
// may not see all of it.
func Export(ctx context.Context, c *admin.Client) (_ *declared.File, notes []string, _ error) {
	a, err := callFile(ctx, c, FileCall{Export: true})
	if err != nil {
		return nil, nil, err
	}
	err = cmp.Or(exportQuotas(ctx, c, &a.File), exportUsers(ctx, c, &a))
	return &a.File, a.Notes, err
}

func exportUsers(ctx context.Context, c *admin.Client, into *FileAnswer) error {
	users, err := admin.Users(ctx, c)
	if err != nil {
		return err
	}
	rules, err := admin.ListACLs(ctx, c, admin.EveryACL())
	if err != nil && !errors.Is(err, kerr.SecurityDisabled) {
		return err
	}
	byName := map[string][]*declared.ACL{}
	for _, u := range users {
		byName[u.Name] = nil
	}
	for _, r := range rules {
		a := declaredACL(r)
		back, _, _ := rulesOfUser(ctx, c, &declared.User{Name: r.Principal.Name, ACLs: []*declared.ACL{a}}) // after an error it differs too
		if slices.Equal(back, []acl.Rule{r}) {
			byName[r.Principal.Name] = append(byName[r.Principal.Name], a)
		} else {
			into.Notes = append(into.Notes, fmt.Sprintf("a file cannot have this ACL of %s: %s", r.Principal, admin.RuleText(r)))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		into.File.Add(&declared.User{Name: name, ACLs: byName[name]})
	}
	if len(users) > 0 {
		into.Notes = append(into.Notes, "passwords and access keys are left out; for another cluster, give each user a password_file")
	}
	return nil
}

func declaredACL(r acl.Rule) *declared.ACL {
	words := admin.ACLOf(&r)
	a := &declared.ACL{Allow: words.Operation, Host: strings.TrimPrefix(r.Host, acl.Any), Cluster: r.Type == acl.Cluster}
	if r.Permission == acl.Deny {
		a.Allow, a.Deny = "", words.Operation
	}
	if name := aclNames(a)[words.Type]; name != nil {
		*name = strings.TrimPrefix(words.Resource(), words.Type+" ")
	}
	return a
}

func exportQuotas(ctx context.Context, c *admin.Client, into *declared.File) error {
	all, err := admin.ListQuotas(ctx, c)
	for _, has := range all {
		words := has.Words()
		q := &declared.Quota{User: words[0], ClientID: words[1], Address: words[2]}
		for _, l := range admin.QuotaLimits {
			*q.Limits()[l.Name] = l.Of(has)
		}
		into.Add(q)
	}
	return err
}
