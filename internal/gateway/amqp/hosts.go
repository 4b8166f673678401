package amqp

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// A virtual host has the ACLs of its default exchange.

// checkHost returns an error unless a virtual host exists.
func (g *Gateway) checkHost(ctx context.Context, name string) error {
	found, err := find(ctx, g, func(v *view) bool { return v.HasHost(name) })
	if err == nil && !found {
		err = errorf(NotAllowed, "vhost %s not found; create it with: fanfold amqp vhost create %[1]s", name)
	}
	return err
}

// DeclareVirtualHost makes a virtual host, unless it exists.
func (g *Gateway) DeclareVirtualHost(ctx context.Context, c queueapi.Caller, name string, dryRun bool) (created bool, err error) {
	if name == "" || len(name) > frame.MaxShort {
		return false, errorf(PreconditionFailed, "the name of a virtual host has from 1 to %d bytes", frame.MaxShort)
	}
	needs := []queueapi.Need{need(queueapi.OpCreate, name, "")}
	return repeated(func() (bool, error) {
		if g.current().HasHost(name) {
			return false, nil
		}
		return true, g.define(ctx, c, needs, dryRun, queueapi.Change{Key: route.HostKey(name), Checked: true})
	})
}

// SetVirtualHost is DeclareVirtualHost that also sets what is given. An empty queueType leaves the default type as it is.
func (g *Gateway) SetVirtualHost(ctx context.Context, c queueapi.Caller, name, queueType string, about AboutChange, dryRun bool) (created bool, err error) {
	if !slices.Contains([]string{"", "undefined", "classic", "quorum"}, queueType) {
		return false, &Error{PreconditionFailed, "default_queue_type is classic or quorum"}
	}
	if err := g.SetAbout(ctx, c, name, about, true); err != nil { // before anything is created
		return false, err
	}
	created, err = g.DeclareVirtualHost(ctx, c, name, dryRun)
	if err == nil && queueType != "" {
		err = g.SetDefaultQueueType(ctx, c, name, queueType == "quorum", dryRun)
	}
	if err == nil && !dryRun {
		err = g.SetAbout(ctx, c, name, about, false)
	}
	return created, err
}

// HasVirtualHost reports whether a virtual host exists, as far as this node knows.
func (g *Gateway) HasVirtualHost(name string) bool { return g.current().HasHost(name) }

// About returns the description and the tags of a virtual host.
func (g *Gateway) About(virtualHost string) (about rabbitdefs.About) {
	d, _ := g.current().defs.Get(route.AboutKey(virtualHost))
	_ = json.Unmarshal([]byte(d.Value), &about) // it is empty if there is none
	return about
}

// AboutChange has the parts of an About that are to be replaced.
type AboutChange struct {
	Description *string
	Tags        *rabbitdefs.Tags
}

// maxAboutBytes limits the description and the tags together, as JSON.
const maxAboutBytes = 4 << 10

// SetAbout changes the description or the tags of a virtual host.
func (g *Gateway) SetAbout(ctx context.Context, c queueapi.Caller, virtualHost string, to AboutChange, dryRun bool) error {
	old := g.About(virtualHost)
	about := rabbitdefs.About{Description: *cmp.Or(to.Description, &old.Description), Tags: *cmp.Or(to.Tags, &old.Tags)}
	if about.Description == old.Description && slices.Equal(about.Tags, old.Tags) {
		return nil
	}
	value, _ := json.Marshal(about) // texts cannot fail
	if len(value) > maxAboutBytes {
		return errorf(PreconditionFailed, "the description and the tags have %d bytes; the limit is %d", len(value), maxAboutBytes)
	}
	change := queueapi.Change{Key: route.AboutKey(virtualHost), Remove: about.IsEmpty()}
	if !change.Remove {
		change.Value, change.Owners = string(value), hostOwners(virtualHost)
	}
	return translate(g.define(ctx, c, []queueapi.Need{need(queueapi.OpCreate, virtualHost, "")}, dryRun, change))
}

// DefaultQueueType returns the type of a virtual host's queues that name none. It is empty for classic.
func (g *Gateway) DefaultQueueType(virtualHost string) string {
	return g.current().defaultQueueType(virtualHost)
}

func (v *view) defaultQueueType(virtualHost string) string {
	d, _ := v.defs.Get(route.QueueTypeKey(virtualHost))
	return d.Value
}

// SetDefaultQueueType chooses between classic and quorum for the later queues of a virtual host that name no type.
func (g *Gateway) SetDefaultQueueType(ctx context.Context, c queueapi.Caller, virtualHost string, quorum, dryRun bool) error {
	change := queueapi.Change{Key: route.QueueTypeKey(virtualHost), Remove: !quorum}
	if quorum {
		change.Value, change.Owners = "quorum", hostOwners(virtualHost)
	}
	if g.DefaultQueueType(virtualHost) == change.Value {
		return nil
	}
	return translate(g.define(ctx, c, []queueapi.Need{need(queueapi.OpCreate, virtualHost, "")}, dryRun, change))
}

// define changes definitions, or with dryRun only checks the rights.
func (g *Gateway) define(ctx context.Context, c queueapi.Caller, needs []queueapi.Need, dryRun bool, changes ...queueapi.Change) error {
	if dryRun {
		return g.queues.Allow(c, needs...)
	}
	_, err := g.queues.Define(ctx, c, needs, changes...)
	return err
}

// DeleteVirtualHost deletes a virtual host with its exchanges. It is refused while there are queues.
func (g *Gateway) DeleteVirtualHost(ctx context.Context, c queueapi.Caller, name string) error {
	needs := []queueapi.Need{need(queueapi.OpDelete, name, "")}
	if name == route.DefaultHost {
		return errorf(AccessRefused, "the virtual host / cannot be deleted")
	}
	if err := g.queues.Allow(c, needs...); err != nil {
		return translate(err)
	}
	if err := g.checkHost(ctx, name); err != nil && asError(err).Code == NotAllowed {
		return errorf(NotAllowed, "vhost %s not found", name)
	} else if err != nil {
		return translate(err)
	}
	if n := len(g.allQueues(name)); n > 0 {
		return errorf(PreconditionFailed, "vhost '%s' has %d queues; delete them first", name, n)
	}
	if err := g.deleteDelayQueues(ctx, name); err != nil {
		return translate(err)
	}
	return translate(g.define(ctx, c, needs, false, queueapi.Change{Key: route.HostKey(name), Remove: true}))
}
