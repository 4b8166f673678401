package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/wait"
)

// What has become of an entry of a file with definitions.
const (
	ImportCreated = "created" // in a dry run: it would be
	ImportChanged = "changed" // only a policy
	ImportExists  = "exists"
	ImportFailed  = "failed"
	ImportSkipped = "skipped" // Fanfold has no such thing, or only a part of it
)

// ImportedEntry is an entry of the file.
type ImportedEntry struct {
	Kind        string `json:"kind"`
	VirtualHost string `json:"vhost,omitempty"`
	Name        string `json:"name"`
	Result      string `json:"result"`
	Detail      string `json:"detail,omitempty"` // why it has failed or is skipped, and what to do
}

// importTries is how often a declaration is sent while the broker says that it is busy.
const importTries = 5

// PoliciesFlag is the feature flag of the management API which says that it stores policies, users and default types.
const PoliciesFlag = "stored_policies"

// importing is one call of Import.
type importing struct {
	*AMQP
	dryRun bool
	stores bool // see PoliciesFlag
	done   func(ImportedEntry)
	failed map[ImportedEntry]bool
	err    error // after it nothing more is sent
}

func entryOf(kind, virtualHost, name string) ImportedEntry {
	return ImportedEntry{Kind: kind, VirtualHost: virtualHost, Name: name}
}

// Import declares what a plan has, one by one, and passes each result to done. It goes on after an entry
// that the broker refuses. After an error it can be run again.
func (c *AMQP) Import(ctx context.Context, plan *rabbitdefs.Plan, dryRun bool, done func(ImportedEntry)) error {
	i := &importing{AMQP: c, dryRun: dryRun, done: done, failed: map[ImportedEntry]bool{}}
	type flag struct{ Name, State string }
	var flags []flag
	i.stores = i.lookUp(ctx, &flags, "feature-flags") && slices.Contains(flags, flag{PoliciesFlag, "enabled"})
	for _, u := range plan.Users {
		i.report(i.user(ctx, u))
	}
	for _, name := range plan.VirtualHosts {
		body := map[string]string{}
		if i.stores && plan.QueueTypes[name] == "quorum" {
			body["default_queue_type"] = "quorum"
		}
		i.report(i.send(ctx, entryOf("vhost", name, name), nil, http.MethodPut, body, "vhosts", name))
	}
	for _, p := range plan.Policies {
		i.report(i.policy(ctx, p))
	}
	i.objects(ctx, "exchange", plan.Exchanges)
	i.objects(ctx, "queue", plan.Queues)
	for _, b := range plan.Bindings {
		ends := []ImportedEntry{entryOf("exchange", b.VirtualHost, b.Source), entryOf(b.DestinationType, b.VirtualHost, b.Destination)}
		i.report(i.send(ctx, entryOf("binding", b.VirtualHost, b.String()), ends, http.MethodPost, b, "bindings", b.VirtualHost, "e", b.Source, b.DestinationType[:1], b.Destination))
	}
	for _, n := range plan.Notes {
		done(ImportedEntry{n.Kind, n.VirtualHost, n.Name, ImportSkipped, n.Advice})
	}
	return i.err
}

func (i *importing) report(e ImportedEntry) {
	if i.err == nil {
		i.done(e)
	}
}

// lookUp reports whether a path exists. If the caller may not see it, the declaration that follows says so.
func (i *importing) lookUp(ctx context.Context, into any, path ...string) bool {
	if i.err != nil {
		return false
	}
	_, err := i.call(ctx, http.MethodGet, pathOf(path...), nil, into)
	if refused, ok := errors.AsType[*RefusedError](err); !ok || refused.Status >= http.StatusInternalServerError {
		i.err = err
	}
	return err == nil
}

// send declares an entry, unless one that it needs has failed, and returns it with its result.
func (i *importing) send(ctx context.Context, e ImportedEntry, needs []ImportedEntry, method string, body any, path ...string) ImportedEntry {
	for _, needed := range append(needs, entryOf("vhost", e.VirtualHost, e.VirtualHost)) {
		// A queue that exists with other arguments is not the one that the file means.
		if i.failed[needed] {
			e.Result, e.Detail = ImportFailed, fmt.Sprintf("%s %s has failed", needed.Kind, needed.Name)
		}
	}
	if i.err == nil && e.Result == "" {
		key := e
		e.Result, e.Detail, i.err = i.declare(ctx, method, fmt.Sprint(pathOf(path...), "?dry_run=", i.dryRun), body)
		i.failed[key] = e.Result == ImportFailed
	}
	return e
}

func (i *importing) objects(ctx context.Context, kind string, all []rabbitdefs.Object) {
	for _, o := range all {
		if i.stores {
			o.Policy = o.Implied
		}
		i.report(i.send(ctx, entryOf(kind, o.VirtualHost, o.Name), nil, http.MethodPut, o, kind+"s", o.VirtualHost, o.Name))
	}
}

// user never changes the password of a user that exists.
func (i *importing) user(ctx context.Context, u rabbitdefs.User) ImportedEntry {
	e := entryOf("user", "", u.Name)
	switch {
	case !i.stores:
		e.Result, e.Detail = ImportSkipped, "this needs feature level 9; create the user with: fanfold user create NAME"
	case i.lookUp(ctx, nil, "users", u.Name):
		e.Result = ImportExists
	case i.exposed:
		e.Result, e.Detail = ImportSkipped, "its password would be sent without encryption; use https, or run the import on the node"
	}
	return i.send(ctx, e, nil, http.MethodPut, map[string]string{"password": u.Password}, "users", u.Name)
}

func (i *importing) policy(ctx context.Context, p *rabbitdefs.Policy) ImportedEntry {
	e, list := entryOf(p.Kind(), p.VirtualHost, p.Name), "policies"
	if p.Operator {
		list = "operator-policies"
	}
	var stored json.RawMessage
	wanted, _ := json.Marshal(p) // it was read from JSON
	switch {
	case !i.stores:
		e.Result, e.Detail = ImportSkipped, "below feature level 9 it is applied only to what is in this file; import again after the upgrade"
	case i.lookUp(ctx, &stored, list, p.VirtualHost, p.Name) && bytes.Equal(stored, wanted):
		e.Result = ImportExists
	default:
		e = i.send(ctx, e, nil, http.MethodPut, p, list, p.VirtualHost, p.Name)
		if e.Result == ImportExists {
			e.Result = ImportChanged
		}
	}
	return e
}

// declare returns an error only if further declarations would fail too.
func (c *AMQP) declare(ctx context.Context, method, path string, body any) (result, detail string, _ error) {
	for try := 1; ; try++ {
		created, err := c.call(ctx, method, path, body, nil)
		refused, ok := errors.AsType[*RefusedError](err)
		switch {
		case created:
			return ImportCreated, "", nil
		case err == nil:
			return ImportExists, "", nil
		case !ok || refused.Status == http.StatusUnauthorized:
			return "", "", err
		case refused.Status != http.StatusServiceUnavailable:
			return ImportFailed, refused.Reason, nil
		case try == importTries || !wait.For(ctx, time.Second):
			return "", "", err
		}
	}
}
