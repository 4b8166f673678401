package amqp

import (
	"github.com/fanfold/fanfold/internal/files/declared"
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

// OwnTopic returns the topic of a queue or a stream that AMQP has made. It is empty for those of other protocols.
func (g *Gateway) OwnTopic(name Name) string {
	if q := g.current().stored(name); q != nil && q.Version != 0 && !q.Foreign {
		return fanfoldQueue(q).Topic
	}
	return ""
}

// DeclaredConfigs returns the configs that the declaration of a stored queue stands for, without policies.
func (g *Gateway) DeclaredConfigs(e queueapi.Entry) map[string]string {
	if q := g.current().stored(inAMQP(e.FullName())); q != nil && !q.IsStream() {
		return allConfigsOf(q.Unruled())
	}
	return nil
}
