package management

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

const maxBody = 64 << 10

// declare reads the body into a struct, and answers with 201 if do has created something, else with 204.
// Fields that the struct lacks are ignored, as in RabbitMQ, so that an answer can be sent back.
func (r *request) declare(into any, do func(dryRun bool) (created bool, err error)) error {
	dryRun := r.query.Get("dry_run")
	if r.query.Has("dry_run") && dryRun != "true" && dryRun != "false" {
		return refuse(http.StatusBadRequest, "dry_run is true or false")
	}
	var body gateway.Body
	defer body.Release()
	switch err := body.Read(r.service.Memory.Bodies, r.w, r.http, maxBody); {
	case errors.Is(err, gateway.ErrNoRoom):
		return err
	case errors.Is(err, gateway.ErrTooLarge):
		return refuse(http.StatusRequestEntityTooLarge, "a body has at most %s", units.FormatBytes(maxBody))
	case err != nil:
		return refuse(http.StatusBadRequest, "%v", err)
	}
	room, err := r.service.Memory.Decoded.Take(r.http.Context(), "", queueapi.JSONCost*len(body.Bytes))
	if err != nil {
		return err
	}
	defer room.Release()
	in := json.NewDecoder(bytes.NewReader(body.Bytes))
	in.UseNumber()
	if err := in.Decode(into); err != nil && err != io.EOF {
		return refuse(http.StatusBadRequest, "the body is not the JSON of a declaration: %v", err)
	} else if in.More() {
		return refuse(http.StatusBadRequest, "the body has more than one JSON value")
	}
	switch created, err := do(dryRun == "true"); {
	case err != nil:
		return err
	case created:
		r.w.WriteHeader(http.StatusCreated)
	default:
		r.w.WriteHeader(http.StatusNoContent)
	}
	return nil
}

func (r *request) declareVirtualHost() error {
	return r.declare(&struct{}{}, func(dryRun bool) (bool, error) {
		return r.amqp.DeclareVirtualHost(r.http.Context(), r.caller, r.names[0], dryRun)
	})
}

func (r *request) deleteVirtualHost() error {
	name, err := r.listed()
	if err == nil {
		err = r.amqp.DeleteVirtualHost(r.http.Context(), r.caller, name)
	}
	if err == nil {
		r.w.WriteHeader(http.StatusNoContent)
	}
	return err
}

func (r *request) declareExchange() error {
	x := shownExchange{declared: declared{Durable: true}}
	return r.declare(&x, func(dryRun bool) (bool, error) {
		return r.amqp.DeclareExchange(r.http.Context(), r.caller, amqp.Exchange{
			VirtualHost: r.names[0], Name: r.names[1], Type: cmp.Or(x.Type, "direct"), Durable: x.Durable, AutoDelete: x.AutoDelete, Internal: x.Internal,
			Arguments: tableOf(x.Arguments), Policy: tableOf(x.Policy),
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
			VirtualHost: r.names[0], Name: r.names[1], Durable: q.Durable, AutoDelete: q.AutoDelete, Arguments: tableOf(q.Arguments), Policy: tableOf(q.Policy),
		}, dryRun)
	})
}

func (r *request) bind(toExchange bool) error {
	var b shownBinding
	return r.declare(&b, func(dryRun bool) (bool, error) {
		return r.amqp.Bind(r.http.Context(), r.caller, amqp.Binding{
			VirtualHost: r.names[0], Source: r.names[1], Destination: r.names[2], ToExchange: toExchange, Key: b.Key, Arguments: tableOf(b.Arguments),
		}, dryRun)
	})
}

// tableOf returns a JSON object as a table of AMQP.
func tableOf(object map[string]any) amqp.Table {
	t := make(amqp.Table, len(object))
	for name, value := range object {
		t[name] = valueOf(value)
	}
	return t
}

func valueOf(value any) any {
	switch v := value.(type) {
	case map[string]any:
		return tableOf(v)
	case []any:
		values, _ := each(valueOf)(v)
		return values
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		f, _ := v.Float64() // out of range it is infinite
		return f
	}
	return value
}
