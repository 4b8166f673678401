package amqp

import (
	"cmp"
	"context"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// reservedPrefix begins the names that only the broker gives.
const reservedPrefix = "amq."

var errDefaultExchange = errorf(AccessRefused, "operation not permitted on the default exchange")

func checkName(kind, name string) error {
	if strings.HasPrefix(name, reservedPrefix) {
		return errorf(AccessRefused, "%s name '%s' contains reserved prefix 'amq.*'", kind, name)
	}
	if len(name) > frame.MaxShort {
		return errorf(PreconditionFailed, "the name of a %s has at most %d bytes", kind, frame.MaxShort)
	}
	return nil
}

// DeclareExchange makes an exchange, or checks that the one with its name is equivalent.
func (g *Gateway) DeclareExchange(ctx context.Context, c queueapi.Caller, x Exchange, dryRun bool) (created bool, err error) {
	if err := x.CheckType(); err != nil {
		return false, unmet(err)
	}
	if x.Name == "" {
		return false, errDefaultExchange
	}
	needs := []queueapi.Need{need(queueapi.OpCreate, x.VirtualHost, x.Name)}
	if alternate, has := x.Alternate(); has {
		needs = append(needs, need(queueapi.OpRead, x.VirtualHost, x.Name), need(queueapi.OpPublish, x.VirtualHost, alternate))
	}
	x.Bound = false
	return repeated(func() (bool, error) {
		if has := g.current().Exchange(x.VirtualHost, x.Name); has != nil {
			if !g.queues.May(c, needs[0]) {
				if err := g.queues.Allow(c, need(queueapi.OpDescribe, x.VirtualHost, x.Name)); err != nil {
					return false, err
				}
			}
			return false, unmet(cmp.Or(has.Equivalent(&x), x.Check()))
		}
		err := cmp.Or(checkName("exchange", x.Name), unmet(x.Check()))
		if err == nil && !dryRun {
			err = g.checkHost(ctx, x.VirtualHost)
		}
		if err != nil {
			return false, err
		}
		return true, g.define(ctx, c, needs, dryRun, writeExchange(&x, 0))
	})
}

func writeExchange(x *Exchange, version uint64) queueapi.Change {
	return queueapi.Change{Key: x.DefinitionKey(), Value: x.DefinitionValue(), Owners: hostOwners(x.VirtualHost), Checked: true, Version: version}
}

// DeleteExchange deletes an exchange with its bindings. A missing one is no error.
func (g *Gateway) DeleteExchange(ctx context.Context, c queueapi.Caller, virtualHost, name string, ifUnused bool) error {
	switch {
	case name == "":
		return errDefaultExchange
	case strings.HasPrefix(name, reservedPrefix):
		return errorf(AccessRefused, "deletion of system %s not allowed", route.Describe("exchange", virtualHost, name))
	}
	needs := []queueapi.Need{need(queueapi.OpDelete, virtualHost, name)}
	if err := g.queues.Allow(c, needs...); err != nil {
		return translate(err)
	}
	_, err := repeated(func() (bool, error) {
		v := g.current()
		switch x := v.Exchange(virtualHost, name); {
		case x == nil:
			return false, nil
		case ifUnused && v.IsSource(x):
			return false, errorf(PreconditionFailed, "%s in use", x)
		default:
			return true, g.define(ctx, c, needs, false, queueapi.Change{Key: x.DefinitionKey(), Remove: true, Checked: true, Version: x.Version})
		}
	})
	g.deleteUnbound(ctx)
	return err
}

// deleteUnbound deletes the auto-delete exchanges that have lost their last binding, and so on down a
// chain. After a failure the janitor tries again.
func (g *Gateway) deleteUnbound(ctx context.Context) (done bool) {
	for {
		var changes []queueapi.Change
		for x := range g.current().Unbound() {
			if changes = append(changes, queueapi.Change{Key: x.DefinitionKey(), Remove: true, Checked: true, Version: x.Version}); len(changes) == mostChanges {
				break
			}
		}
		if len(changes) == 0 {
			return true
		}
		if err := g.define(ctx, queueapi.Caller{}, nil, false, changes...); err != nil && kindOf(err) != queueapi.Outdated {
			return false
		}
	}
}

// mostChanges is how many definitions are removed at a time. Their keys fit into one command.
const mostChanges = 200

// bindingNeeds returns the rights for a route: to read its source, and to write to its target.
func (g *Gateway) bindingNeeds(b *Binding) []queueapi.Need {
	target := need(queueapi.OpPublish, b.VirtualHost, b.Destination)
	if !b.ToExchange {
		target = g.needOf(queueapi.OpPublish, route.Name{VirtualHost: b.VirtualHost, Name: b.Destination})
	}
	return []queueapi.Need{need(queueapi.OpRead, b.VirtualHost, b.Source), target}
}

// Bind makes a binding, unless it exists. It holds on every node when Bind returns.
func (g *Gateway) Bind(ctx context.Context, c queueapi.Caller, b Binding, dryRun bool) (created bool, err error) {
	return g.bind(ctx, c, nil, &b, dryRun)
}

// checkBinding is what Bind and Unbind refuse.
func (g *Gateway) checkBinding(c queueapi.Caller, b *Binding) error {
	if b.Source == "" || b.ToExchange && b.Destination == "" {
		return errDefaultExchange
	}
	if max(len(b.Key), len(b.Source), len(b.Destination)) > frame.MaxShort {
		return errorf(PreconditionFailed, "names and routing keys have at most %d bytes", frame.MaxShort)
	}
	return translate(g.queues.Allow(c, g.bindingNeeds(b)...))
}

// checkDestination refuses an exclusive queue of another connection. by is the caller's, if it has one.
func (g *Gateway) checkDestination(by *conn, b *Binding) error {
	if b.ToExchange {
		return nil
	}
	return g.checkOwner(g.queueIn(g.current(), route.Name{VirtualHost: b.VirtualHost, Name: b.Destination}), by)
}

func (g *Gateway) bind(ctx context.Context, c queueapi.Caller, by *conn, b *Binding, dryRun bool) (created bool, err error) {
	if err := g.checkBinding(c, b); err != nil {
		return false, err
	}
	if dryRun {
		v := g.current()
		exists := len(v.keysOf(b)) > 0
		if source := v.Exchange(b.VirtualHost, b.Source); source != nil {
			err = unmet(b.Check(source))
		}
		return !exists && err == nil, err
	}
	if x := g.current().Exchange(b.VirtualHost, b.Source); x != nil && x.AutoDelete { // each binding rewrites it, so they take turns
		defer g.lockName(route.Name{VirtualHost: b.VirtualHost, Name: b.Source})()
	}
	return repeated(func() (bool, error) {
		source, err := g.findExchange(ctx, b.VirtualHost, b.Source)
		if err != nil {
			return false, err
		}
		owners, err := g.destinationOwners(ctx, b)
		if err == nil {
			err = cmp.Or(g.checkDestination(by, b), unmet(b.Check(source)))
		}
		if err != nil {
			return false, err
		}
		if len(g.current().keysOf(b)) > 0 {
			g.queues.Spread(ctx) // another client may still wait for that
			return false, nil
		}
		changes := []queueapi.Change{{Key: b.DefinitionKey(), Value: b.DefinitionValue(), Owners: append(owners, exchangeOwners(source)...)}}
		if source.AutoDelete { // its new version also stops a deletion that is under way
			bound := *source
			bound.Bound = true
			changes = append(changes, writeExchange(&bound, source.Version))
		}
		return true, g.define(ctx, c, g.bindingNeeds(b), false, changes...)
	})
}

// keysOf returns the keys under which a binding is stored. Each client chooses its own width for a whole number,
// which changes the key but not the routes. Earlier releases have stored the binding once for each width.
func (v *view) keysOf(b *Binding) (keys []string) {
	if !hasInteger(b.Arguments) { // then there is only one key, and no need to search
		if _, exists := v.defs.Get(b.DefinitionKey()); exists {
			keys = append(keys, b.DefinitionKey())
		}
		return keys
	}
	for _, has := range v.Alike(b, frame.Equal) {
		keys = append(keys, has.DefinitionKey())
	}
	return keys
}

func hasInteger(t Table) bool {
	for _, value := range t {
		if _, ok := frame.Integer(value); ok {
			return true
		}
	}
	return false
}

func exchangeOwners(x *Exchange) []queueapi.Owner {
	if x.Version == 0 {
		return hostOwners(x.VirtualHost)
	}
	return []queueapi.Owner{cluster.DefinitionOwner(x.DefinitionKey())}
}

// destinationOwners returns what takes a binding along when its destination goes.
func (g *Gateway) destinationOwners(ctx context.Context, b *Binding) ([]queueapi.Owner, error) {
	if b.ToExchange {
		x, err := g.findExchange(ctx, b.VirtualHost, b.Destination)
		if err != nil {
			return nil, err
		}
		return exchangeOwners(x), nil
	}
	q, err := g.findQueue(ctx, route.Name{VirtualHost: b.VirtualHost, Name: b.Destination})
	if err != nil {
		return nil, err
	}
	if q != nil && q.Exclusive || q.IsStream() {
		return []queueapi.Owner{cluster.DefinitionOwner(q.DefinitionKey())}, nil
	}
	if q != nil {
		return q.Entry.Owners(), nil
	}
	return nil, missing("queue", b.VirtualHost, b.Destination)
}

// Unbind removes a binding. A missing one is no error.
func (g *Gateway) Unbind(ctx context.Context, c queueapi.Caller, b Binding) error {
	return g.unbind(ctx, c, nil, &b)
}

func (g *Gateway) unbind(ctx context.Context, c queueapi.Caller, by *conn, b *Binding) error {
	if err := g.checkBinding(c, b); err != nil {
		return err
	}
	var changes []queueapi.Change
	for _, key := range g.current().keysOf(b) {
		changes = append(changes, queueapi.Change{Key: key, Remove: true})
	}
	if len(changes) == 0 {
		return nil
	}
	if err := g.checkDestination(by, b); err != nil {
		return err
	}
	err := g.define(ctx, c, g.bindingNeeds(b), false, changes...)
	g.deleteUnbound(ctx)
	return translate(err)
}
