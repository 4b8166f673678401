package cluster

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/tree"
	"github.com/fanfold/fanfold/protocol"
)

// DefinitionUsersLevel is the feature level from which definitions count for a user's share, and run as a user.
const DefinitionUsersLevel = 11

// SchedulePrefix begins the keys of schedules. They have a limit of their own, because each one is a timer.
const SchedulePrefix = "schedule/"

// usage is an amount of definitions, in each of the measures.
type usage [len(measures)]int

// measures has the room that all users share.
var measures = [...]struct {
	unit string
	room int
}{
	{"definitions", 1_000_000},
	{"bytes of definitions", 256 << 20}, // of keys and values
	{"schedules", 100_000},
}

const (
	// A user may have one part in shareParts of the room that the others leave. So some is left after any number of greedy users.
	shareParts = 4
	// One part in changeParts is added to a share, for changes that add no definition.
	changeParts = 8
	// One part in reserveParts is added to the room, for changes that count for no user.
	reserveParts = 8
)

func usageOf(key string, d Definition) usage {
	u := usage{1, len(key) + len(d.Value), 0}
	if strings.HasPrefix(key, SchedulePrefix) {
		u[2] = 1
	}
	return u
}

func (u usage) plus(times int, other usage) usage {
	for m := range u {
		u[m] += times * other[m]
	}
	return u
}

// countDefinition adds a definition to the usage of the cluster and of its user, or with -1 takes it away.
func (i *Image) countDefinition(times int, key string, d Definition) {
	one := usageOf(key, d)
	i.definitionUsage = i.definitionUsage.plus(times, one)
	if d.ChargedTo == "" {
		return
	}
	own, _ := tree.Get(i.userUsage, d.ChargedTo)
	own = own.plus(times, one)
	if own == (usage{}) {
		i.userUsage = tree.Without(i.userUsage, d.ChargedTo)
	} else {
		i.userUsage = tree.With(i.userUsage, d.ChargedTo, own)
	}
}

// shareError returns why a user may not change the definitions to those of after. What does not grow is always allowed.
func (i *Image) shareError(after *Image, user string) error {
	own, _ := tree.Get(after.userUsage, user)
	for m, measure := range measures {
		total := after.definitionUsage[m]
		share := max(0, measure.room-(total-own[m])) / shareParts
		if after.definitionUsage[0] <= i.definitionUsage[0] { // a user at its share can still change what it has, as a purge does
			share += share / changeParts
		}
		if total > i.definitionUsage[m] && own[m] > share {
			return protocol.Errorf(kerr.PolicyViolation, "%.300s would have %d %s, and its share is %d: a quarter of what the others leave of %d; "+
				"delete schedules, bindings, subscriptions or tags that are not used, or ask a user who may alter the cluster to declare this",
				user, own[m], measure.unit, share, measure.room)
		}
	}
	return nil
}

// roomError is shareError for the whole cluster.
func (i *Image) roomError(after *Image) error {
	for m, measure := range measures {
		most := measure.room
		// Logs from lower levels are still applied, and must give the results that they gave then.
		if i.featureLevel >= DefinitionUsersLevel {
			most += measure.room / reserveParts
		}
		if after.definitionUsage[m] > max(most, i.definitionUsage[m]) {
			return protocol.Errorf(kerr.PolicyViolation,
				"the cluster keeps at most %d %s; delete schedules, exchanges, bindings or subscriptions that are not used", most, measure.unit)
		}
	}
	return nil
}

// RunAs is the user for whom a definition does work without a connection, as a push or a schedule does.
type RunAs struct {
	Principal string     // such as User:alice
	Host      netip.Addr // from which the user has set it, because ACLs may name a host
	Account   Account
}

// Account says whether the metadata has the user of a [RunAs]. The values are stored.
type Account byte

// The kinds of accounts.
const (
	ExternalAccount Account = 'e' // the user has no password here: it logs in with a certificate or a token, or not at all
	StoredAccount   Account = 's'
	DeletedAccount  Account = 'd' // a later user of the same name is another one
)

// RunAs returns a principal as a definition keeps it.
func (i *Image) RunAs(who principal.Principal, host netip.Addr) *RunAs {
	r := &RunAs{Principal: who.String(), Host: host.Unmap().WithZone(""), Account: ExternalAccount}
	if i.hasAccount(r.Principal) {
		r.Account = StoredAccount
	}
	return r
}

func (i *Image) hasAccount(who string) bool {
	name, isUser := strings.CutPrefix(who, principal.UserType+":")
	return isUser && len(i.Credentials(name)) > 0
}

// runAsIndex is where the index of owners has the definitions that run as a principal. No definition has it as an owner.
func runAsIndex(who string) Owner { return Owner("r" + who) }

// DefinitionsWithRunAs walks the keys of the definitions that run as a user, by user and then by key.
func (i *Image) DefinitionsWithRunAs() iter.Seq[string] {
	return func(yield func(string) bool) {
		first := runAsIndex("")
		for entry := range tree.From(i.ownerships, ownership{owner: first}) {
			if !strings.HasPrefix(string(entry.owner), string(first)) || !yield(entry.key) {
				return
			}
		}
	}
}

// markDeleted notes in the definitions that run as a user that it was deleted.
func (i *Image) markDeleted(user string) {
	for _, key := range slices.Collect(i.DefinitionsOf(runAsIndex(principal.User(user).String()))) {
		d, _ := i.Definition(key)
		if d.RunAs == nil || d.RunAs.Account != StoredAccount {
			continue
		}
		d.RunAs = &RunAs{Principal: d.RunAs.Principal, Host: d.RunAs.Host, Account: DeletedAccount}
		i.definitions = tree.With(i.definitions, key, d)
	}
}

// usersError returns why the users that a change names cannot be stored.
func (c *DefinitionChange) usersError(i *Image) error {
	switch {
	case c.Remove || c.ChargeTo == "" && c.RunAs == nil:
	case i.featureLevel < DefinitionUsersLevel: // logs from lower levels must give the results that they gave then
		return protocol.Errorf(kerr.ResourceNotFound, "%q names a user, which needs feature level %d", c.Key, DefinitionUsersLevel)
	case c.RunAs != nil && c.RunAs.Account == StoredAccount && !i.hasAccount(c.RunAs.Principal):
		return protocol.Errorf(kerr.ResourceNotFound, "%.300s was just deleted", c.RunAs.Principal)
	}
	return nil
}

// storedOwners returns the list of owners as it is stored: the users of the definition follow its owners.
func (d *Definition) storedOwners() []Owner {
	all := slices.Clip(d.Owners)
	if d.ChargedTo != "" {
		all = append(all, Owner("c"+d.ChargedTo))
	}
	if d.RunAs != nil {
		all = append(all, d.RunAs.stored())
	}
	return all
}

func (r *RunAs) stored() Owner {
	host, _ := r.Host.MarshalText() // it cannot fail, and is empty for no address
	return Owner(fmt.Sprintf("a%c%s %s", r.Account, host, r.Principal))
}

// setStoredOwners undoes storedOwners. What it cannot read stays an owner, which does not exist.
func (d *Definition) setStoredOwners(all []Owner) {
	if last := len(all) - 1; last >= 0 {
		if d.RunAs = parseRunAs(all[last]); d.RunAs != nil {
			all = all[:last]
		}
	}
	if last := len(all) - 1; last >= 0 && len(all[last]) > 1 && all[last][0] == 'c' {
		d.ChargedTo = string(all[last][1:])
		all = all[:last]
	}
	if len(all) > 0 {
		d.Owners = all
	}
}

func parseRunAs(o Owner) *RunAs {
	if len(o) < 2 || o[0] != 'a' {
		return nil
	}
	host, who, _ := strings.Cut(string(o[2:]), " ")
	r := &RunAs{Principal: who, Account: Account(o[1])}
	if r.Host.UnmarshalText([]byte(host)) != nil || r.stored() != o {
		return nil
	}
	return r
}
