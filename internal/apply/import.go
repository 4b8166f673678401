package apply

import (
	"bytes"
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
	"github.com/fanfold/fanfold/internal/wait"
)

// declareTries is how often a declaration is sent while the broker says that it is busy.
const declareTries = 5

// PoliciesFlag is the feature flag of the management API which says that it stores policies, users and default types.
const PoliciesFlag = "stored_policies"

// AboutFlag is the one which says that it stores the descriptions and tags of virtual hosts.
const AboutFlag = "virtual_host_metadata"

// ImportedEntry is an entry of RabbitMQ's definitions with its result.
type ImportedEntry struct {
	declared.Ref
	Result string `json:"result"`
	Detail string `json:"detail,omitempty"` // why it has failed or is skipped, and what to do
}

// Import declares RabbitMQ's definitions, and passes each result to done. It does not check all entries first: those
// that the broker takes are declared. After an error it can be run again.
func Import(ctx context.Context, c *admin.AMQP, plan *rabbitdefs.Plan, dryRun bool, done func(ImportedEntry)) error {
	d, err := OverHTTP(ctx, c)
	if err != nil {
		return err
	}
	return d.walk(ctx, declared.FromRabbitMQ(plan), dryRun, func(a Applied) {
		if a.Kind == declared.KindVirtualHost && a.Result == declared.Changed { // an import says that only of policies
			a.Result = declared.Exists
		}
		a.Kind = strings.TrimPrefix(a.Kind, "amqp ")
		done(ImportedEntry{a.Ref, a.Result, a.Detail})
	})
}

// Definitions returns all that is declared over AMQP.
func Definitions(ctx context.Context, c *admin.AMQP) (*declared.Wanted, error) {
	var text json.RawMessage
	if _, err := c.Call(ctx, http.MethodGet, "/definitions", nil, &text); err != nil {
		return nil, err
	}
	plan, err := rabbitdefs.ReadWith(ctx, bytes.NewReader(text), "", rabbitdefs.StoredPatterns)
	if err != nil {
		return nil, err
	}
	return declared.FromRabbitMQ(plan), nil
}

// OverHTTP returns the Declarer for the things of AMQP.
func OverHTTP(ctx context.Context, c *admin.AMQP) (Declarer, error) {
	type flag struct{ Name, State string }
	var flags []flag
	_, err := peek(ctx, c, &flags, "feature-flags")
	stores := slices.Contains(flags, flag{PoliciesFlag, "enabled"})
	storesAbout := slices.Contains(flags, flag{AboutFlag, "enabled"})
	return func(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
		o, err := amqpEntry{c, e, m, stores, storesAbout}.declare(ctx)
		if refused, ok := errors.AsType[*admin.RefusedError](err); ok && refused.Status != http.StatusUnauthorized && refused.Status != http.StatusServiceUnavailable {
			return declared.Outcome{Result: declared.Failed, Detail: refused.Reason}, nil
		}
		return o, err
	}, err
}

// find reports whether a path exists.
func find(ctx context.Context, c *admin.AMQP, into any, path ...string) (bool, error) {
	_, err := c.Call(ctx, http.MethodGet, admin.APIPath(path...), nil, into)
	if refused, ok := errors.AsType[*admin.RefusedError](err); ok && refused.Status == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

// peek is find before a declaration. If the caller may not see the path, the declaration says so.
func peek(ctx context.Context, c *admin.AMQP, into any, path ...string) (bool, error) {
	found, err := find(ctx, c, into, path...)
	if refused, ok := errors.AsType[*admin.RefusedError](err); ok && refused.Status < http.StatusInternalServerError {
		return false, nil
	}
	return found, err
}

// amqpEntry is an entry that is being declared.
type amqpEntry struct {
	*admin.AMQP
	declared.Entry
	declared.Mode
	stores      bool // see PoliciesFlag
	storesAbout bool // see AboutFlag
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
		return e.binding(ctx, t.OfRabbitMQ())
	}
	return declared.Outcome{}, fmt.Errorf("AMQP has no %s", e.Kind)
}

func (e amqpEntry) send(ctx context.Context, method string, body any, path ...string) (declared.Outcome, error) {
	for try := 1; ; try++ {
		created, err := e.Call(ctx, method, fmt.Sprint(admin.APIPath(path...), "?dry_run=", e.DryRun), body, nil)
		refused, ok := errors.AsType[*admin.RefusedError](err)
		if !ok || refused.Status != http.StatusServiceUnavailable || try == declareTries || !wait.For(ctx, time.Second) {
			return e.Outcome(!created), err
		}
	}
}

// put declares the thing at a path, or deletes it if the entry says so.
func (e amqpEntry) put(ctx context.Context, body any, path ...string) (declared.Outcome, error) {
	if !e.Absent {
		return e.send(ctx, http.MethodPut, body, path...)
	}
	if found, err := find(ctx, e.AMQP, nil, path...); !found {
		return e.Outcome(false), err
	}
	return e.remove(ctx, path...)
}

func (e amqpEntry) remove(ctx context.Context, path ...string) (declared.Outcome, error) {
	return e.Do(e.Outcome(true), func() error {
		_, err := e.Call(ctx, http.MethodDelete, admin.APIPath(path...), nil, nil)
		return err
	})
}

func skipped(why string) (declared.Outcome, error) {
	return declared.Outcome{Result: declared.Skipped, Detail: why}, nil
}

// user never changes the password of a user that exists.
func (e amqpEntry) user(ctx context.Context, u *declared.User) (declared.Outcome, error) {
	if !e.stores {
		return skipped("this needs feature level 9; create the user with: fanfold user create NAME")
	}
	if found, err := peek(ctx, e.AMQP, nil, "users", u.Name); found || err != nil {
		return e.Outcome(true), err
	}
	if e.Exposed() {
		return skipped("its password would be sent without encryption; use https, or run the import on the node")
	}
	return e.put(ctx, map[string]string{"password": u.Password}, "users", u.Name)
}

func (e amqpEntry) virtualHost(ctx context.Context, v *declared.VirtualHost) (declared.Outcome, error) {
	body := map[string]any{}
	if e.stores && v.QueueType != "" {
		body["default_queue_type"] = v.QueueType
	}
	if e.storesAbout && v.Description != "" {
		body["description"] = v.Description
	}
	if e.storesAbout && len(v.Tags) > 0 {
		body["tags"] = v.Tags
	}
	var has declared.VirtualHost
	if len(body) > 0 {
		if _, err := peek(ctx, e.AMQP, &has, "vhosts", v.Name); err != nil {
			return declared.Outcome{}, err
		}
	}
	o, err := e.put(ctx, body, "vhosts", v.Name)
	exists := o.Result == declared.Exists
	compare := func(field, before, after string) {
		if exists && body[field] != nil {
			o.Compare(field, before, after)
		}
	}
	compare("default_queue_type", cmp.Or(has.QueueType, "classic"), v.QueueType)
	compare("description", has.Description, v.Description)
	compare("tags", strings.Join(has.Tags, ","), strings.Join(v.Tags, ","))
	if !e.storesAbout && !e.Absent && (v.Description != "" || len(v.Tags) > 0) {
		o.Detail = "its description and tags are left out; they need feature level 11"
	}
	return o, err
}

func (e amqpEntry) object(ctx context.Context, list string, o rabbitdefs.Object) (declared.Outcome, error) {
	if e.stores {
		o.Policy = o.Implied
	}
	return e.put(ctx, o, list, o.VirtualHost, o.Name)
}

func (e amqpEntry) policy(ctx context.Context, p *rabbitdefs.Policy) (o declared.Outcome, _ error) {
	path := []string{"policies", p.VirtualHost, p.Name}
	if p.Operator {
		path[0] = "operator-policies"
	}
	if !e.stores {
		return skipped("below feature level 9 it is applied only to what is in this file; import again after the upgrade")
	}
	if e.Absent {
		return e.put(ctx, nil, path...)
	}
	var stored json.RawMessage
	found, err := peek(ctx, e.AMQP, &stored, path...)
	if err != nil {
		return o, err
	}
	text, _ := json.Marshal(p) // it has only JSON's values
	has, wanted := policyFields(stored), policyFields(text)
	for name := range has {
		wanted[name] += "" // a key that the file lacks is removed
	}
	o = e.Outcome(found)
	o.CompareAll("", has, wanted, nil)
	if !o.Differs() {
		return o, nil
	}
	sent, err := e.put(ctx, p, path...)
	if sent.Result == declared.Exists {
		o.Result = declared.Changed
	}
	return o, err
}

// policyFields returns the fields of a policy's JSON together with those of its definition.
func policyFields(policy []byte) declared.Texts {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(policy, &fields) // a missing policy has none
	_ = json.Unmarshal(fields["definition"], &fields)
	texts := declared.Texts{}
	for name, value := range fields {
		if name != "definition" && name != "name" && name != "vhost" {
			texts[name] = string(value)
		}
	}
	return texts
}

func (e amqpEntry) binding(ctx context.Context, b rabbitdefs.Binding) (declared.Outcome, error) {
	path := []string{"bindings", b.VirtualHost, "e", b.Source, b.DestinationType[:1], b.Destination}
	if !e.Absent {
		return e.send(ctx, http.MethodPost, b, path...)
	}
	var all []struct {
		Key       string          `json:"routing_key"`
		Arguments json.RawMessage `json:"arguments"`
		ID        string          `json:"properties_key"`
	}
	_, err := find(ctx, e.AMQP, &all, path...)
	arguments := []byte("{}")
	if len(b.Arguments) > 0 {
		arguments, _ = json.Marshal(b.Arguments) // it has only JSON's values
	}
	for _, has := range all {
		if has.Key == b.Key && bytes.Equal(has.Arguments, arguments) {
			return e.remove(ctx, append(path, has.ID)...)
		}
	}
	return e.Outcome(false), err
}
