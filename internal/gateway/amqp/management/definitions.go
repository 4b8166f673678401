package management

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/apply"
	applied "github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// export answers with a file that Fanfold and RabbitMQ can import.
func (r *request) export() error {
	virtualHost, err := r.listed()
	if err != nil {
		return err
	}
	policies, err := ordinary.all(r)
	limits, wrong := operators.all(r)
	if err = cmp.Or(err, wrong); err != nil {
		return err
	}
	file, err := r.declaredIn(virtualHost)
	if err != nil {
		return err
	}
	file["rabbit_version"], file["product_name"], file["policies"] = amqp.Version, amqp.Product, policies
	file["parameters"], _ = each(func(p amqp.Policy) object {
		value := object{"pattern": p.Pattern, "apply-to": p.ApplyTo, "priority": p.Priority, "definition": p.Definition}
		return object{"component": rabbitdefs.OperatorPolicies, "vhost": p.VirtualHost, "name": p.Name, "value": value}
	})(limits)
	hosts := slices.DeleteFunc(r.amqp.VirtualHosts(r.caller), func(name string) bool { return virtualHost != "" && name != virtualHost })
	file["vhosts"], _ = each(r.showVirtualHost)(hosts)
	return r.answer(http.StatusOK, file)
}

// declaredIn returns exchanges, queues and bindings. A part of them would pass for a backup, so the caller must see all.
func (r *request) declaredIn(virtualHost string) (object, error) {
	broker := queueapi.Itself(r.caller.Listener)
	bindings, bound := r.amqp.Bindings(broker, virtualHost), map[amqp.Name]bool{}
	for _, b := range bindings {
		if !b.ToExchange {
			bound[amqp.Name{VirtualHost: b.VirtualHost, Name: b.Destination}] = true
		}
	}
	exchanges := r.amqp.Exchanges(broker, virtualHost)
	queues := slices.DeleteFunc(r.amqp.Queues(broker, virtualHost), func(q amqp.Queue) bool { return q.Exclusive || q.Version == 0 && !bound[q.ID()] })
	if err := r.amqp.MayDescribe(r.caller, exchanges, queues); err != nil {
		return nil, err
	}
	exported := map[amqp.Name]bool{}
	for i := range queues {
		exported[queues[i].ID()] = true
	}
	file := object{}
	file["exchanges"], _ = each(r.showExchange)(slices.DeleteFunc(exchanges, func(x amqp.Exchange) bool { return x.Version == 0 }))
	file["queues"], _ = each(declarationOf)(queues)
	file["bindings"], _ = each(showBinding)(slices.DeleteFunc(bindings, func(b amqp.Binding) bool {
		return !b.ToExchange && !exported[amqp.Name{VirtualHost: b.VirtualHost, Name: b.Destination}]
	}))
	return file, nil
}

// importDefinitions does what fanfold amqp import does.
func (r *request) importDefinitions() error {
	return r.inTurn(r.imports, func() error {
		plan, err := r.readPlan()
		if err != nil {
			return err
		}
		entries := []apply.ImportedEntry{}
		err = apply.Declarer(r.importEntry).Import(r.http.Context(), plan, false, func(e apply.ImportedEntry) {
			entries = append(entries, e)
			_ = http.NewResponseController(r.w).SetWriteDeadline(time.Now().Add(2 * entryWithin)) // it fails if the client has left
		})
		if err != nil {
			return fmt.Errorf("the import is not complete, so send it again: %w", err)
		}
		if skipped := summary(entries, applied.Skipped); skipped != "" { // tools do not show the answer to a success
			r.Log.Warn("an import of definitions has skipped entries; fanfold amqp import --dry-run lists them", "cause", skipped)
		}
		if failed := summary(entries, applied.Failed); failed != "" {
			return r.answer(http.StatusBadRequest, object{"error": "bad_request", "reason": failed, "entries": entries})
		}
		return r.answer(http.StatusOK, object{"entries": entries})
	})
}

// entryWithin is how long one entry of an import may take.
const entryWithin = time.Minute

func (r *request) importEntry(ctx context.Context, e applied.Entry, m applied.Mode) (applied.Outcome, error) {
	if err := context.Cause(ctx); err != nil {
		return applied.Outcome{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, entryWithin)
	defer cancel()
	u, isUser := e.Thing.(*applied.User)
	if !isUser {
		return r.amqp.Declare(ctx, r.caller, e, m)
	}
	o, err := r.importUser(ctx, u)
	if err != nil && statusOf(err) != http.StatusServiceUnavailable {
		return applied.Outcome{Result: applied.Failed, Detail: err.Error()}, nil
	}
	return o, err
}

// importUser never changes the password of a user that exists.
func (r *request) importUser(ctx context.Context, u *applied.User) (o applied.Outcome, _ error) {
	found, err := r.Admin.Users(ctx, r.caller, u.Name)
	if len(found) > 0 {
		return u.Outcome(true), nil
	}
	if err := cmp.Or(r.service.Allow(r.caller, queueapi.Need{Op: queueapi.OpAlterCluster}), err); err != nil {
		return o, err
	}
	created, err := r.Admin.SetUser(ctx, r.caller, u.Name, u.Password, false)
	return u.Outcome(!created), err
}

func (r *request) readPlan() (plan *rabbitdefs.Plan, _ error) {
	virtualHost, err := r.listed()
	if err != nil {
		return nil, err
	}
	patterns := rabbitdefs.NewPatterns
	if !r.service.May(r.caller, queueapi.Need{Op: queueapi.OpAlterCluster}) {
		patterns = rabbitdefs.UnreadPatterns
	}
	err = r.withBody(maxLargeBody, func(body []byte) (err error) {
		if plan, err = rabbitdefs.ReadWith(r.http.Context(), bytes.NewReader(body), virtualHost, patterns); err == nil && virtualHost != "" {
			err = plan.MoveTo(virtualHost)
		}
		if err != nil {
			return refuse(http.StatusBadRequest, "the file cannot be imported: %v", err)
		}
		return nil
	})
	return plan, err
}

// summary counts the entries with a result, and tells the first one. It is empty if there is none.
func summary(entries []apply.ImportedEntry, result string) string {
	some := slices.DeleteFunc(slices.Clone(entries), func(e apply.ImportedEntry) bool { return e.Result != result })
	if len(some) == 0 {
		return ""
	}
	return fmt.Sprintf("%s: %d of %d entries, first %s %s: %s", result, len(some), len(entries), some[0].Kind, some[0].Name, some[0].Detail)
}
