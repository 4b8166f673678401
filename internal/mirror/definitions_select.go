package mirror

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// selection chooses the entries of a source's export that one promotion applies.
//
// Queues and schedules belong to their topic. Routing belongs to a scope, which is a virtual host or an SNS topic. A scope is
// applied as a whole, including its queues that are still mirrors: they refuse messages, whereas a missing route would
// drop them unnoticed.
type selection struct {
	// source is the source's cluster id.
	source string
	// promoted holds the topics of this promotion.
	promoted map[string]bool
	// mirrors holds the topics of this promotion and all other unpromoted mirrors of the same source.
	mirrors map[string]bool
	// last is true if no mirror remains after this promotion. Scopes without a queue are then applied too.
	last bool
}

// placement says where an entry belongs. Either field may be zero.
type placement struct {
	// queue is the entry's queue. For a schedule, only its Topic is set.
	queue admin.Queue
	scope declared.Ref
}

func hostScope(name string) declared.Ref {
	return declared.Ref{Kind: declared.KindVirtualHost, Name: cmp.Or(name, "/")}
}

// snsScope returns the scope of an SNS topic. It ignores the region in the name, because an export does not identify
// the home region.
func snsScope(name string) declared.Ref {
	if _, bare, found := strings.Cut(name, catalog.RegionSeparator); found {
		name = bare
	}
	return declared.Ref{Kind: declared.KindSNSTopic, Name: name}
}

// regional returns the name that an SQS queue outside the home region has within the cluster.
func regional(region, name string) string {
	if region == "" {
		return name
	}
	return region + catalog.RegionSeparator + name
}

// queueNamed returns the queue that AMQP or SQS knows by a name.
func (s *selection) queueNamed(virtualHost, name string) admin.Queue {
	n := catalog.Name{VirtualHost: virtualHost, Name: name}
	if q, ok := n.WithGroup(); ok && s.mirrors[q.Topic] {
		return q
	}
	if escaped := n.Escaped(); s.mirrors[escaped] { // its plain name may collide with another topic
		return admin.Queue{Topic: escaped, Group: escaped}
	}
	return n.Queue()
}

// subscriber returns a subscription's queue. A queue in another region is given by its ARN.
func (s *selection) subscriber(sub *declared.Subscription) admin.Queue {
	region := sub.Region
	name := sub.Queue
	if arn := strings.Split(name, ":"); len(arn) == 6 {
		region = arn[3]
		name = arn[5]
	}
	if q := s.queueNamed("", regional(region, name)); s.mirrors[q.Topic] {
		return q
	}
	return s.queueNamed("", name) // in the home region
}

// placementOf returns where an entry belongs. It returns the zero value for entries that a promotion never
// applies, such as users and deletions.
func (s *selection) placementOf(e declared.Entry) (at placement) {
	if e.Absent {
		return at
	}
	if e.VirtualHost != "" {
		at.scope = hostScope(e.VirtualHost)
	}
	switch t := e.Thing.(type) {
	case *declared.Queue:
		at.queue = admin.Queue{Topic: t.Name, Group: cmp.Or(t.Group, t.Name)}
	case *declared.Schedule:
		at.queue.Topic = t.Topic
	case *declared.SQSQueue:
		at.queue = s.queueNamed("", regional(t.Region, t.Name))
	case *declared.AMQPQueue:
		at.queue = s.queueNamed(t.VirtualHost, t.Name)
	case *declared.Binding:
		if t.Queue != "" {
			at.queue = s.queueNamed(t.VirtualHost, t.Queue)
		}
	case *declared.SNSTopic:
		at.scope = snsScope(t.Name)
	case *declared.Subscription:
		at.scope = snsScope(t.Topic)
		if t.Queue != "" {
			at.queue = s.subscriber(t)
		}
	}
	return at
}

// delayedExchange returns the exchange whose messages wait in a queue. ok is false for other queues.
func delayedExchange(queue catalog.Name) (exchange catalog.Name, ok bool) {
	host, ok := strings.CutPrefix(queue.VirtualHost+".", catalog.DelayHost+".")
	return catalog.Name{VirtualHost: strings.TrimSuffix(host, "."), Name: queue.Name}, ok
}

// scopes returns the scopes that contain a promoted topic, or all scopes in the last promotion.
func (s *selection) scopes(entries []declared.Entry) map[declared.Ref]bool {
	scopes := map[declared.Ref]bool{}
	for _, e := range entries {
		if at := s.placementOf(e); at.scope.Kind != "" && (s.last || s.promoted[at.queue.Topic]) {
			scopes[at.scope] = true
		}
	}
	for topic := range s.promoted { // the queues that gateways keep for themselves have no entries
		name, _ := catalog.ParseName(topic)
		if exchange, ok := delayedExchange(name); ok {
			scopes[hostScope(exchange.VirtualHost)] = true
		}
		if name.VirtualHost == catalog.SNSHost { // TOPIC.fifo, or TOPIC.SUBSCRIPTION
			scopes[snsScope(name.Name)] = true
			scopes[snsScope(name.Name[:max(0, strings.LastIndex(name.Name, "."))])] = true
		}
	}
	return scopes
}

// of returns the entries to apply, and the routes that are left out because their queue is not a mirror.
func (s *selection) of(export *declared.File) (chosen declared.File, unrouted []declared.Entry) {
	entries := export.Entries()
	scopes := s.scopes(entries)
	// creators maps each queue to the entry that creates it. A gateway's entry wins, because it comes first in a file.
	creators := map[declared.Ref]declared.Entry{}
	for _, e := range slices.Backward(entries) {
		if len(e.Gives) > 0 && e.Gives[0].Kind == declared.KindQueue && s.mirrors[s.placementOf(e).queue.Topic] {
			creators[e.Gives[0]] = e
		}
	}
	added := map[declared.Thing]bool{}
	var add func(declared.Entry)
	add = func(e declared.Entry) {
		if added[e.Thing] {
			return
		}
		added[e.Thing] = true
		if !s.promoted[s.placementOf(e).queue.Topic] {
			e = withoutSettings(e)
		}
		chosen.Add(e.Thing)
		for _, ref := range e.Needs {
			if creator, found := creators[ref]; found {
				add(creator)
			}
		}
	}
	for _, e := range entries {
		at := s.placementOf(e)
		topic := at.queue.Topic
		switch {
		case s.promoted[topic], scopes[at.scope] && (topic == "" || s.mirrors[topic]):
			add(e)
		case scopes[at.scope] && len(e.Gives) == 0:
			unrouted = append(unrouted, e)
		}
	}
	return chosen, unrouted
}

// withoutSettings strips the settings, except the dead-letter target, from the entry of a queue that must exist but
// remains a mirror. When that queue is promoted later, its settings would count as set locally and would override the
// source's newer values. AMQP queue arguments are kept, because they cannot be changed later.
func withoutSettings(e declared.Entry) declared.Entry {
	switch q := e.Thing.(type) {
	case *declared.Queue:
		return declared.EntryOf(&declared.Queue{Name: q.Name, Group: q.Group, DeadLetterTopic: q.DeadLetterTopic, DeadLetterQueue: q.DeadLetterQueue})
	case *declared.SQSQueue:
		return declared.EntryOf(&declared.SQSQueue{Resource: declared.Resource{Name: q.Name, Region: q.Region}})
	}
	return e
}
