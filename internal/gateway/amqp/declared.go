package amqp

import (
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Has reports whether a virtual host, an exchange or a queue exists. The caller checks the rights.
func (g *Gateway) Has(r declared.Ref) bool {
	switch v := g.current(); r.Kind {
	case declared.KindExchange:
		return v.Exchange(r.VirtualHost, r.Name) != nil
	case declared.KindQueue:
		return g.queueIn(v, Name{VirtualHost: r.VirtualHost, Name: r.Name}) != nil
	default:
		return v.HasHost(r.Name)
	}
}

// DeclaredConfigs returns the configs that the declaration of a stored queue stands for, without policies.
func (g *Gateway) DeclaredConfigs(e queueapi.Entry) map[string]string {
	if q := g.current().stored(inAMQP(e.FullName())); q != nil && !q.IsStream() {
		return allConfigsOf(q.Unruled())
	}
	return nil
}

// ImpliedArguments returns the arguments that count for a queue although programs do not declare them.
func (g *Gateway) ImpliedArguments(e queueapi.Entry) Table {
	if q := g.current().stored(inAMQP(e.FullName())); q != nil {
		return q.Policy
	}
	return nil
}

// DeclaredTopicConfigs returns the configs that the declaration of a queue or a stream gives to a new topic, without policies.
func (g *Gateway) DeclaredTopicConfigs(q *Queue) map[string]string {
	if q.IsStream() {
		return g.streamConfigs(q.Unruled())
	}
	return g.newSpec(q, q.Entry.Key()).TopicConfigs
}

// IsStream reports whether a topic is declared as a stream.
func (g *Gateway) IsStream(topic string) bool {
	for q := range g.current().Queues() {
		if q.IsStream() && q.Topic == topic {
			return true
		}
	}
	return false
}

// ChangesOfEntries returns the changes that entries ask for. Deletions come first, to make room for the others.
func (g *Gateway) ChangesOfEntries(entries []*declared.Policy) []PolicyChange {
	var deleted, set []PolicyChange
	for _, e := range entries {
		if e == nil {
			continue
		}
		p := policyOfEntry(e)
		if !e.Absent {
			set = append(set, PolicyChange{Policy: p})
		} else if _, exists := g.current().defs.Get(route.PolicyKey(&p)); exists {
			deleted = append(deleted, PolicyChange{Policy: p, Delete: true})
		}
	}
	return append(deleted, set...)
}

// HasMade reports whether a queue was created by a declaration of AMQP.
func (g *Gateway) HasMade(e queueapi.Entry) bool {
	q := g.current().stored(inAMQP(e.FullName()))
	return q != nil && q.Version != 0 && !q.Foreign && !q.IsStream() && fanfoldQueue(q) == e.Key()
}
