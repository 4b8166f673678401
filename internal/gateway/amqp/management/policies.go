package management

import (
	"net/http"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

// policyKind serves the calls for ordinary policies, or for operator policies.
type policyKind struct{ operator bool }

var ordinary, operators = policyKind{}, policyKind{operator: true}

// all returns the policies of the request's virtual host.
func (k policyKind) all(r *request) ([]amqp.Policy, error) {
	virtualHost := ""
	if len(r.names) > 0 {
		virtualHost = r.names[0]
	}
	both, err := r.amqp.Policies(r.caller, virtualHost)
	shown := []amqp.Policy{}
	for _, p := range both {
		if p.Operator == k.operator {
			shown = append(shown, *p)
			shown[len(shown)-1].Definition = shownTable(p.Definition)
		}
	}
	return shown, err
}

func (k policyKind) list(r *request) error {
	all, err := k.all(r)
	if err != nil {
		return err
	}
	return answerList(r, all, func(p amqp.Policy) string { return p.Name }, asTheyAre)
}

func (k policyKind) get(r *request) error {
	all, err := k.all(r)
	if err != nil {
		return err
	}
	for _, p := range all {
		if p.Name == r.names[1] {
			return r.answer(http.StatusOK, p)
		}
	}
	return refuse(http.StatusNotFound, "there is no policy %.255q", r.names[1])
}

func (k policyKind) set(r *request) error {
	body := struct {
		amqp.Policy
		Pattern *string `json:"pattern"` // a missing one must not match all names
		DryRun  any     `json:"dry_run"` // other unknown fields are ignored, as in RabbitMQ
	}{Policy: amqp.Policy{ApplyTo: "all", Operator: k.operator}}
	return r.withJSON(maxBody, &body, func() error {
		if body.DryRun != nil {
			return refuse(http.StatusBadRequest, "dry_run does not belong in the body; add ?dry_run=true to the URL")
		}
		if body.Pattern == nil || body.Definition == nil {
			return refuse(http.StatusBadRequest, `a policy needs a pattern and a definition, as in {"pattern": "^mail", "definition": {"max-length": 1000}}`)
		}
		p := body.Policy
		p.VirtualHost, p.Name, p.Pattern, p.Definition = r.names[0], r.names[1], *body.Pattern, amqp.TableOf(p.Definition)
		return r.changePolicy(amqp.PolicyChange{Policy: p})
	})
}

func (k policyKind) delete(r *request) error {
	return r.changePolicy(amqp.PolicyChange{Policy: amqp.Policy{VirtualHost: r.names[0], Name: r.names[1], Operator: k.operator}, Delete: true})
}

// changePolicy says in a header what the change removes, because RabbitMQ's clients expect 201 or 204 without a body.
// They make no dry runs, so there a body has the details.
func (r *request) changePolicy(change amqp.PolicyChange) error {
	dryRun, err := r.isSet("dry_run")
	if err != nil {
		return err
	}
	done, err := r.amqp.ChangePolicies(r.http.Context(), r.caller, []amqp.PolicyChange{change}, dryRun)
	if done.Removes != nil {
		r.w.Header().Set(apply.RemovesHeader, done.Removes.Total())
	}
	switch details := dryRun && done.Removes != nil; {
	case details && done.Created > 0:
		return r.answer(http.StatusCreated, object{"removes": done.Removes})
	case details:
		return r.answer(http.StatusOK, object{"removes": done.Removes})
	case err != nil || done.Created == 0:
		return r.done(err)
	}
	r.w.WriteHeader(http.StatusCreated)
	return nil
}

// policyNames names the policies that apply to a queue or an exchange.
type policyNames struct {
	Ordinary string `json:"policy,omitempty"`
	Operator string `json:"operator_policy,omitempty"`
}

func namesOf(c rabbitdefs.Choice) (names policyNames) {
	if c.Policy != nil {
		names.Ordinary = c.Policy.Name
	}
	if c.Operator != nil {
		names.Operator = c.Operator.Name
	}
	return names
}
