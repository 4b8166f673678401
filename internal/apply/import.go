package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// declareTries is how often a declaration is sent while the broker says that it is busy.
const declareTries = 5

// PoliciesFlag is the feature flag of the management API which says that it stores policies, users and default types.
const PoliciesFlag = "stored_policies"

// AboutFlag is the management API feature flag for storing the descriptions and tags of virtual hosts.
const AboutFlag = "virtual_host_metadata"

// RemovesHeader is the management API response header that reports what a policy change removes.
const RemovesHeader = "Fanfold-Removes"

// ImportedEntry is an entry of RabbitMQ's definitions with its result.
type ImportedEntry struct {
	declared.Ref
	Result string `json:"result"`
	// Detail explains why the entry failed or was skipped and what to do, or says what it removes.
	Detail string `json:"detail,omitempty"`
}

// Import declares RabbitMQ's definitions, and passes each result to done. It does not check all entries first: those
// that the broker takes are declared. After an error it can be run again.
func (d Declarer) Import(ctx context.Context, plan *rabbitdefs.Plan, dryRun bool, done func(ImportedEntry)) error {
	return Declarer(d.importEntry).walk(ctx, declared.FromRabbitMQ(plan), dryRun, func(a Applied) {
		a.Kind = strings.TrimPrefix(a.Kind, "amqp ")
		done(ImportedEntry{a.Ref, a.Result, cmp.Or(a.Detail, strings.Join(a.Risks, "; "))})
	})
}

// importEntry declares an entry, but leaves the description and the tags of an existing virtual host alone. Its
// default queue type does follow the file, because the declarations of the migrated programs depend on it.
func (d Declarer) importEntry(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
	v, isHost := e.Thing.(*declared.VirtualHost)
	if !isHost {
		return d(ctx, e, m)
	}
	bare := declared.EntryOf(&declared.VirtualHost{Name: v.Name, QueueType: v.QueueType})
	o, err := d(ctx, bare, declared.Mode{DryRun: true})
	switch {
	case err != nil:
		return o, err
	case o.Result == declared.Created:
		return d(ctx, e, m)
	}
	o, err = d(ctx, bare, m)
	switch {
	case o.Result == declared.Changed:
		o.Detail = "its default_queue_type becomes " + v.QueueType
	case o.Result == declared.Exists && (v.Description != "" || len(v.Tags) > 0):
		o.Detail = "it keeps its description and tags"
	}
	return o, err
}

// OverHTTP returns the Declarer of `fanfold amqp import`, which reaches only a node's HTTP port. It deletes nothing.
func OverHTTP(ctx context.Context, c *admin.AMQP) (Declarer, error) {
	if err := checkFlags(ctx, c); err != nil {
		return nil, err
	}
	return func(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
		o, err := amqpEntry{c, e, m}.declare(ctx)
		if refused, ok := errors.AsType[*admin.RefusedError](err); ok && refused.Status != http.StatusUnauthorized && refused.Status != http.StatusServiceUnavailable {
			return declared.Outcome{Result: declared.Failed, Detail: refused.Reason}, nil
		}
		return o, err
	}, nil
}

var errNoFlags = errors.New("the management API at this URL is not that of Fanfold 0.5 or later; check the URL, or upgrade the broker")

// checkFlags returns an error if the broker's feature flags show that it would not store all definitions.
func checkFlags(ctx context.Context, c *admin.AMQP) error {
	type flag struct{ Name, State string }
	var flags []flag
	_, err := c.Call(ctx, http.MethodGet, admin.APIPath("feature-flags"), nil, &flags)
	refused, _ := errors.AsType[*admin.RefusedError](err)
	switch {
	case refused != nil && refused.Status == http.StatusNotFound:
		return errNoFlags
	case refused != nil && refused.Status < http.StatusInternalServerError: // the declarations report what the caller lacks
		return nil
	case err != nil:
		return err
	case slices.Contains(flags, flag{AboutFlag, "enabled"}):
		return nil
	case slices.Contains(flags, flag{PoliciesFlag, "enabled"}):
		return queuewire.ErrBrokerTooOld
	}
	return errNoFlags
}

// getIfExists fetches a path and reports whether it exists. A missing permission is left for the subsequent declaration
// to report.
func getIfExists(ctx context.Context, c *admin.AMQP, into any, path ...string) (bool, error) {
	_, err := c.Call(ctx, http.MethodGet, admin.APIPath(path...), nil, into)
	if refused, ok := errors.AsType[*admin.RefusedError](err); ok && refused.Status < http.StatusInternalServerError {
		return false, nil
	}
	return err == nil, err
}

// amqpEntry is an entry that is being declared.
type amqpEntry struct {
	*admin.AMQP
	declared.Entry
	declared.Mode
}

func (e amqpEntry) declare(ctx context.Context) (declared.Outcome, error) {
	switch t := e.Thing.(type) {
	case *declared.User:
		return e.user(ctx, t)
	case *declared.VirtualHost:
		return e.virtualHost(ctx, t)
	case *declared.Policy:
		return e.policy(ctx, t.OfRabbitMQ())
	case *declared.Exchange:
		x := t.OfRabbitMQ()
		x.Type, x.Internal = t.Type, t.Internal
		return e.object(ctx, "exchanges", x)
	case *declared.AMQPQueue:
		return e.object(ctx, "queues", t.OfRabbitMQ())
	case *declared.Binding:
		b := t.OfRabbitMQ()
		return e.send(ctx, http.MethodPost, b, "bindings", b.VirtualHost, "e", b.Source, b.DestinationType[:1], b.Destination)
	}
	return declared.Outcome{}, fmt.Errorf("AMQP has no %s", e.Kind)
}

func (e amqpEntry) send(ctx context.Context, method string, body any, path ...string) (declared.Outcome, error) {
	for try := 1; ; try++ {
		var header http.Header
		created, err := e.Call(ctx, method, fmt.Sprint(admin.APIPath(path...), "?dry_run=", e.DryRun), body, &header)
		refused, ok := errors.AsType[*admin.RefusedError](err)
		if !ok || refused.Status != http.StatusServiceUnavailable || try == declareTries || !wait.For(ctx, time.Second) {
			o := e.Outcome(!created)
			if removes := header.Get(RemovesHeader); removes != "" {
				o.Risks = []string{"it removes " + removes}
			}
			return o, err
		}
	}
}

func skipped(why string) (declared.Outcome, error) {
	return declared.Outcome{Result: declared.Skipped, Detail: why}, nil
}

// user creates a user if it is missing. It never changes an existing user's password.
func (e amqpEntry) user(ctx context.Context, u *declared.User) (declared.Outcome, error) {
	if found, err := getIfExists(ctx, e.AMQP, nil, "users", u.Name); found || err != nil {
		return e.Outcome(true), err
	}
	if e.Exposed() {
		return skipped("its password would be sent without encryption; use https, or run the import on the node")
	}
	return e.send(ctx, http.MethodPut, map[string]string{"password": u.Password}, "users", u.Name)
}

func (e amqpEntry) virtualHost(ctx context.Context, v *declared.VirtualHost) (declared.Outcome, error) {
	body := map[string]any{}
	if v.QueueType != "" {
		body["default_queue_type"] = v.QueueType
	}
	if v.Description != "" {
		body["description"] = v.Description
	}
	if len(v.Tags) > 0 {
		body["tags"] = v.Tags
	}
	var has struct {
		QueueType string `json:"default_queue_type"`
	}
	found, err := getIfExists(ctx, e.AMQP, &has, "vhosts", v.Name)
	if err != nil {
		return declared.Outcome{}, err
	}
	o, err := e.send(ctx, http.MethodPut, body, "vhosts", v.Name)
	if found && v.QueueType != "" {
		o.Compare("default_queue_type", cmp.Or(has.QueueType, "classic"), v.QueueType)
	}
	return o, err
}

func (e amqpEntry) object(ctx context.Context, list string, o rabbitdefs.Object) (declared.Outcome, error) {
	return e.send(ctx, http.MethodPut, o, list, o.VirtualHost, o.Name)
}

func (e amqpEntry) policy(ctx context.Context, p *rabbitdefs.Policy) (o declared.Outcome, _ error) {
	path := []string{"policies", p.VirtualHost, p.Name}
	if p.Operator {
		path[0] = "operator-policies"
	}
	var stored json.RawMessage
	found, err := getIfExists(ctx, e.AMQP, &stored, path...)
	if err != nil {
		return o, err
	}
	o = e.Outcome(found)
	o.ComparePolicies(stored, p)
	if !o.Differs() {
		return o, nil
	}
	sent, err := e.send(ctx, http.MethodPut, p, path...)
	o.Risks = sent.Risks
	if sent.Result == declared.Exists {
		o.Result = declared.Changed
	}
	return o, err
}
