package management

import (
	"cmp"
	"net/http"

	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

// isSet reads a parameter that is true or false.
func (r *request) isSet(name string) (bool, error) {
	value := r.query.Get(name)
	if r.query.Has(name) && value != "true" && value != "false" {
		return false, refuse(http.StatusBadRequest, "%s is true or false", name)
	}
	return value == "true", nil
}

// declare reads the body into a struct, and answers with 201 if do has created something, else with 204.
func (r *request) declare(into any, do func(dryRun bool) (created bool, err error)) error {
	dryRun, err := r.isSet("dry_run")
	if err != nil {
		return err
	}
	return r.withJSON(maxBody, into, func() error {
		if created, err := do(dryRun); err != nil || !created {
			return r.done(err)
		}
		r.w.WriteHeader(http.StatusCreated)
		return nil
	})
}

func (r *request) declareExchange() error {
	x := shownExchange{declared: declared{Durable: true}}
	return r.declare(&x, func(dryRun bool) (bool, error) {
		return r.amqp.DeclareExchange(r.http.Context(), r.caller, amqp.Exchange{
			VirtualHost: r.names[0], Name: r.names[1], Type: cmp.Or(x.Type, "direct"), Durable: bool(x.Durable), AutoDelete: bool(x.AutoDelete), Internal: bool(x.Internal),
			Arguments: amqp.TableOf(x.Arguments), Policy: amqp.TableOf(x.Policy),
		}, dryRun)
	})
}

func (r *request) declareQueue() error {
	q := shownQueue{declared: declared{Durable: true}}
	return r.declare(&q, func(dryRun bool) (bool, error) {
		if q.Exclusive {
			return false, refuse(http.StatusBadRequest, "an exclusive queue belongs to a connection; declare it by AMQP")
		}
		return r.amqp.DeclareQueue(r.http.Context(), r.caller, amqp.Queue{
			VirtualHost: r.names[0], Name: r.names[1], Durable: bool(q.Durable), AutoDelete: bool(q.AutoDelete), Arguments: amqp.TableOf(q.Arguments), Policy: amqp.TableOf(q.Policy),
		}, dryRun)
	})
}

func (r *request) deleteExchange() error {
	ifUnused, err := r.isSet("if-unused")
	if err != nil {
		return err
	}
	x, err := r.namedExchange()
	if err != nil {
		return err
	}
	return r.done(r.amqp.DeleteExchange(r.http.Context(), r.caller, x.VirtualHost, x.Name, ifUnused))
}

func (r *request) deleteQueue() error {
	ifUnused, err := r.isSet("if-unused")
	ifEmpty, wrong := r.isSet("if-empty")
	if err = cmp.Or(err, wrong); err != nil {
		return err
	}
	_, err = r.amqp.DeleteQueue(r.http.Context(), r.caller, r.names[0], r.names[1], ifUnused, ifEmpty)
	return r.done(err)
}

func (r *request) purge() error {
	_, err := r.amqp.PurgeQueue(r.http.Context(), r.caller, r.names[0], r.names[1])
	return r.done(err)
}
