package declared

import (
	"slices"
	"strings"
)

// DeadPrefix is the config of the cluster that the names of dead-letter topics must begin with.
const DeadPrefix = "errors.deadletterqueue.topic.name.prefix"

// inOrder puts each entry behind those that it needs. Deletions come last, in the opposite order.
func inOrder(entries []Entry) (sorted []Entry) {
	givers := map[Ref][]int{}
	for i, e := range entries {
		for _, ref := range e.Gives {
			givers[ref] = append(givers[ref], i)
		}
	}
	visited, placed := make([]bool, len(entries)), make([]bool, len(entries))
	routes := routesOfPolicies(entries, givers)
	var visit func(int)
	visit = func(i int) {
		if visited[i] || entries[i].Absent {
			return
		}
		visited[i] = true
		switch t := entries[i].Thing.(type) {
		case *Policy: // all policies change in the step of the first one
			for _, route := range routes {
				visit(route)
			}
			routes = nil
		case *Queue: // a gateway's queue owns its topic only if it creates it
			for _, giver := range slices.Concat(givers[topicRef(t.Name)], escapedGivers(entries, t.Name)) {
				switch entries[giver].Thing.(type) {
				case *AMQPQueue, *SQSQueue:
					visit(giver)
				}
			}
		}
		for _, ref := range slices.Concat(entries[i].after, entries[i].Needs) {
			for _, giver := range givers[ref] {
				visit(giver)
				if q, ok := entries[giver].Thing.(*Queue); ok && !placed[giver] && giver != i {
					entries[i].Target = &Queue{Name: q.Name, Group: q.Group, Partitions: q.Partitions, Replicas: q.Replicas, From: q.From, DeadLetterTopic: new("")}
				}
			}
		}
		placed[i] = true
		sorted = append(sorted, entries[i])
	}
	for i := range entries {
		visit(i)
	}
	for _, e := range slices.Backward(entries) {
		if e.Absent {
			sorted = append(sorted, e)
		}
	}
	return sorted
}

// escapedGivers returns the AMQP queues that may create a topic with an escaped name, such as v.prod--.emails. Only the
// broker maps their names to topics, so that is all of them.
func escapedGivers(entries []Entry, topic string) (places []int) {
	if !strings.HasPrefix(topic, "v.") || !strings.Contains(topic, "--.") {
		return nil
	}
	for i, e := range entries {
		if _, ok := e.Thing.(*AMQPQueue); ok {
			places = append(places, i)
		}
	}
	return places
}

// routesOfPolicies returns the places of the entries by which messages go where policies send them. A policy that
// came before these would drop its dead letters meanwhile.
func routesOfPolicies(entries []Entry, givers map[Ref][]int) (places []int) {
	var targets []Ref
	bindings := map[Ref][]int{} // by source
	for i, e := range entries {
		if e.Absent {
			continue
		}
		switch t := e.Thing.(type) {
		case *Policy:
			targets = append(targets, t.targets(e.VirtualHost)...)
		case *Binding:
			source := Ref{KindExchange, e.VirtualHost, t.Source}
			bindings[source] = append(bindings[source], i)
		}
	}
	seen := map[Ref]bool{}
	for ; len(targets) > 0; targets = targets[1:] {
		target := targets[0]
		if seen[target] {
			continue
		}
		seen[target] = true
		for _, i := range slices.Concat(givers[target], bindings[target]) {
			places = append(places, i)
			targets = append(targets, entries[i].Needs...)
			if x, ok := entries[i].Thing.(*Exchange); ok {
				alternate, _ := x.Arguments["alternate-exchange"].(string)
				targets = append(targets, Ref{KindExchange, target.VirtualHost, alternate})
			}
		}
	}
	slices.Sort(places)
	return places
}

// targets returns where a policy sends messages. What it does not name has an empty name.
func (p *Policy) targets(virtualHost string) []Ref {
	named := func(kind, key string) Ref {
		name, _ := p.Definition[key].(string)
		return Ref{kind, virtualHost, name}
	}
	dead := named(KindExchange, "dead-letter-exchange")
	if dead.Name == "" { // with the default exchange, the key names a queue
		dead = named(KindQueue, "dead-letter-routing-key")
	}
	return []Ref{dead, named(KindExchange, "alternate-exchange")}
}

// topicsBehindQueues moves the topics that queues of gateways create behind all of these. A queue owns its topic, and
// deletes it with itself, only if it has created it.
func topicsBehindQueues(entries []Entry) []Entry {
	var others, topics []Entry
	at := 0
	for _, e := range entries {
		switch t := e.Thing.(type) {
		case *Topic:
			if t.FollowsQueue() && !t.Absent {
				topics = append(topics, e)
				continue
			}
		case *Cluster, *AMQPQueue, *SQSQueue:
			at = len(others) + 1
		}
		others = append(others, e)
	}
	return slices.Insert(others, at, topics...)
}

// folded returns one text for the names that topics cannot have side by side.
func folded(topic string) string { return strings.ReplaceAll(topic, ".", "_") }

// link adds the needs that show only when all entries are known.
func link(f *File, entries []Entry) {
	topics := map[string]Ref{} // by folded name
	queues := map[string]Ref{} // by topic; if possible, the one whose group has that name
	for _, e := range entries {
		_, escapes := e.Thing.(*AMQPQueue)
		for _, ref := range e.Gives {
			if ref.Kind != KindTopic || e.Absent {
				continue
			}
			if !escapes {
				topics[folded(ref.Name)] = ref
			}
			if e.Gives[0].Kind == KindQueue && queues[ref.Name].Name != ref.Name {
				queues[ref.Name] = e.Gives[0]
			}
		}
	}
	for i := range entries {
		switch e := &entries[i]; t := e.Thing.(type) {
		case *AMQPQueue: // only it can give its topic another name
			if twin, found := topics[folded(t.Name)]; found && twin.Name != t.Name {
				e.after = []Ref{twin}
			}
		case *Queue:
			if target, found := queues[t.DeadLetterQueue]; found && !e.Absent {
				e.Needs = []Ref{target}
			}
			e.Needs = append(e.Needs, f.prefixFor(t)...)
		}
	}
}

// prefixFor returns the entry of the cluster, if that allows the name of a queue's dead-letter topic.
func (f *File) prefixFor(q *Queue) []Ref {
	if len(f.Cluster) == 0 || q.Absent || q.DeadLetterTopic == nil || *q.DeadLetterTopic == "" {
		return nil
	}
	if prefix, set := f.Cluster[0].Configs[DeadPrefix]; set && strings.HasPrefix(*q.DeadLetterTopic, prefix) {
		return f.Cluster[0].entry().Gives
	}
	return nil
}
