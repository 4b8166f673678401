package acl

import (
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Asker is the principal that makes a request, and the address that it comes from.
type Asker struct {
	Principal principal.Principal
	Host      netip.Addr // in the form of PlainAddr
}

// Policy is what the settings say about authorization.
type Policy struct {
	// SuperUsers may do everything, whatever the rules say.
	SuperUsers map[principal.Principal]bool
	// AllowUncovered lets everyone use resources that no rule covers.
	AllowUncovered bool
}

// Image has all rules, ready to be looked up. The zero value has none.
type Image struct {
	rules       int
	byPrincipal map[principal.Principal]*grants // without Everyone
	everyone    *grants                         // nil: there are no rules for all
	covered     *grants                         // all rules together, to know which resources have one
}

// NewImage makes an image of the rules. A rule that Validate refuses has no effect.
func NewImage(rules iter.Seq[Rule]) *Image {
	i := &Image{byPrincipal: map[principal.Principal]*grants{}, covered: new(grants)}
	for r := range rules {
		host, ok := parseHost(r.Host)
		if !ok || r.Type < 0 || r.Type >= resourceTypes {
			continue
		}
		g := i.byPrincipal[r.Principal]
		if g == nil {
			g = new(grants)
			i.byPrincipal[r.Principal] = g
		}
		g.add(&r, host)
		i.covered.add(&r, host)
		i.rules++
	}
	for _, g := range i.byPrincipal {
		g.finish()
	}
	i.covered.finish()
	i.everyone = i.byPrincipal[Everyone]
	delete(i.byPrincipal, Everyone)
	return i
}

// Len returns the number of rules.
func (i *Image) Len() int { return i.rules }

// Allowed returns all operations that the asker may do to a resource.
func (i *Image) Allowed(p *Policy, who Asker, kind ResourceType, name string) Operations {
	if p.SuperUsers[who.Principal] {
		return everything
	}
	if p.AllowUncovered && !i.covers(kind, name) {
		return everything
	}
	if i.rules == 0 {
		return 0
	}
	var e effect
	if g := i.byPrincipal[who.Principal]; g != nil {
		g[kind].match(&e, who.Host, name)
	}
	if i.everyone != nil {
		i.everyone[kind].match(&e, who.Host, name)
	}
	if group, ok := workerGroup(kind, name); ok && i.Allowed(p, who, Group, group).Has(Read) {
		e.allow |= 1 << Write
	}
	return e.allowed()
}

// workerGroup returns the group whose workers use a transactional id. Whoever may read that group
// may write the id, unless a rule denies it.
func workerGroup(kind ResourceType, name string) (group string, ok bool) {
	if kind != TransactionalID {
		return "", false
	}
	return queuewire.GroupOfWorkerID(name)
}

// covers reports whether there is any rule for the resource.
func (i *Image) covers(kind ResourceType, name string) bool {
	if i.rules == 0 {
		return false
	}
	p := &i.covered[kind]
	return p.all != nil || p.literal[name] != nil || p.lastPrefix(name) >= 0
}

// AllowedSomewhere reports whether there is any resource of the type, real or not, with
// which somebody may do the operation.
func (i *Image) AllowedSomewhere(p *Policy, who Asker, kind ResourceType, op Operation) bool {
	if p.SuperUsers[who.Principal] || p.AllowUncovered && (i.rules == 0 || i.covered[kind].all == nil) {
		return true
	}
	if i.rules == 0 {
		return false
	}
	for _, g := range []*grants{i.byPrincipal[who.Principal], i.everyone} {
		if g == nil {
			continue
		}
		own := &g[kind]
		if own.all != nil && own.all.of(who.Host).allowed().Has(op) && !i.deniesAll(who, kind, op) {
			return true
		}
		for name, e := range own.literal {
			if e.of(who.Host).allowed().Has(op) && i.Allowed(p, who, kind, name).Has(op) {
				return true
			}
		}
		for n := range own.prefixes {
			prefix := &own.prefixes[n]
			if prefix.of(who.Host).allowed().Has(op) && i.allowsPrefix(who, kind, prefix.name, op) {
				return true
			}
		}
	}
	return false
}

// deniesAll reports whether the operation is denied with every resource of the type.
func (i *Image) deniesAll(who Asker, kind ResourceType, op Operation) bool {
	for _, g := range []*grants{i.byPrincipal[who.Principal], i.everyone} {
		if g != nil && g[kind].all != nil && g[kind].all.of(who.Host).denies(op) {
			return true
		}
	}
	return false
}

// allowsPrefix reports whether the operation is allowed with some name that begins with the prefix.
// Rules that deny single names do not count, because other names with the prefix remain.
func (i *Image) allowsPrefix(who Asker, kind ResourceType, prefix string, op Operation) bool {
	var e effect
	for _, g := range []*grants{i.byPrincipal[who.Principal], i.everyone} {
		if g != nil {
			g[kind].matchPatterns(&e, who.Host, prefix)
		}
	}
	return e.allowed().Has(op)
}

// effect is the combined result of several rules: the operations that they allow and deny.
type effect struct{ allow, deny Operations }

func (e *effect) add(o effect) { e.allow |= o.allow; e.deny |= o.deny }

func (e effect) denies(op Operation) bool { return e.deny&(1<<op|1<<All) != 0 }

// allowed returns the operations that are allowed, with those that follow from them.
func (e effect) allowed() Operations {
	allow := e.allow
	if allow.Has(All) {
		allow = everything
	}
	if allow&(1<<Read|1<<Write|1<<Delete|1<<Alter) != 0 {
		allow |= 1 << Describe
	}
	if allow.Has(AlterConfigs) {
		allow |= 1 << DescribeConfigs
	}
	if e.deny.Has(All) {
		return 0
	}
	return allow &^ e.deny
}

// grants are the rules of one principal, by the type of their resources.
type grants [resourceTypes]patterns

// patterns are rules for resources of one type.
type patterns struct {
	all      *entry            // of the literal name *
	literal  map[string]*entry // of the other literal names
	prefixes []prefix          // in order of their names
	added    map[string]*entry // the prefixes while rules are added
}

// entry has the rules of one pattern.
type entry struct {
	effect
	byHost map[netip.Addr]effect // rules for one address
}

// prefix has the rules for names that begin with name.
type prefix struct {
	name   string
	parent int // the longest other prefix that name begins with; −1: none
	*entry
}

func (e *entry) of(host netip.Addr) effect {
	sum := e.effect
	if e.byHost != nil {
		sum.add(e.byHost[host])
	}
	return sum
}

func (g *grants) add(r *Rule, host netip.Addr) {
	e := g[r.Type].entry(r.Pattern, r.Name)
	sum := e.effect
	if host.IsValid() {
		sum = e.byHost[host]
	}
	if r.Permission == Allow {
		sum.allow |= 1 << r.Operation
	} else {
		sum.deny |= 1 << r.Operation
	}
	if !host.IsValid() {
		e.effect = sum
		return
	}
	if e.byHost == nil {
		e.byHost = map[netip.Addr]effect{}
	}
	e.byHost[host] = sum
}

// entry returns the rules of a pattern, to add to them.
func (p *patterns) entry(pattern PatternType, name string) *entry {
	if pattern == Literal && name == Any {
		if p.all == nil {
			p.all = new(entry)
		}
		return p.all
	}
	names := &p.literal
	if pattern == Prefixed {
		names = &p.added
	}
	e := (*names)[name]
	if e == nil {
		if *names == nil {
			*names = map[string]*entry{}
		}
		e = new(entry)
		(*names)[name] = e
	}
	return e
}

// finish sorts the prefixes, when all rules are added.
func (g *grants) finish() {
	for kind := range g {
		p := &g[kind]
		p.prefixes = make([]prefix, 0, len(p.added))
		for name, e := range p.added {
			p.prefixes = append(p.prefixes, prefix{name: name, entry: e})
		}
		p.added = nil
		slices.SortFunc(p.prefixes, func(a, b prefix) int { return strings.Compare(a.name, b.name) })
		for n := range p.prefixes {
			p.prefixes[n].parent = p.prefixOf(p.prefixes[n].name, n-1)
		}
	}
}

// prefixOf returns the longest prefix of name among those up to the one with that number. It
// is −1 if there is none. All prefixes that sort between a prefix of name and name begin with
// it, so it is the last of them, its parent, or a parent of that.
func (p *patterns) prefixOf(name string, last int) int {
	for last >= 0 && !strings.HasPrefix(name, p.prefixes[last].name) {
		last = p.prefixes[last].parent
	}
	return last
}

// lastPrefix returns the longest prefix of name, or −1.
func (p *patterns) lastPrefix(name string) int {
	if len(p.prefixes) == 0 {
		return -1
	}
	low, after := 0, len(p.prefixes) // the first one that sorts after the name is between them
	for low < after {
		if middle := int(uint(low+after) / 2); p.prefixes[middle].name > name {
			after = middle
		} else {
			low = middle + 1
		}
	}
	return p.prefixOf(name, after-1)
}

// match adds what the rules say about a resource.
func (p *patterns) match(e *effect, host netip.Addr, name string) {
	if own := p.literal[name]; own != nil {
		e.add(own.of(host))
	}
	p.matchPatterns(e, host, name)
}

// matchPatterns is match without the rules for the name itself.
func (p *patterns) matchPatterns(e *effect, host netip.Addr, name string) {
	if p.all != nil {
		e.add(p.all.of(host))
	}
	for n := p.lastPrefix(name); n >= 0; n = p.prefixes[n].parent {
		e.add(p.prefixes[n].of(host))
	}
}
