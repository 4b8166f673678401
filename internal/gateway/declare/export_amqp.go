package declare

import (
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// amqp adds all of AMQP but its bindings.
func (x *exporting) amqp() error {
	if x.AMQP.MayDescribe(x.caller, x.AMQP.Exchanges(itself, ""), nil) != nil {
		x.hide("exchanges", "permission to describe all exchanges")
	}
	for _, name := range x.AMQP.VirtualHosts(x.caller) {
		about := x.AMQP.About(name)
		v := &declared.VirtualHost{Name: name, QueueType: x.AMQP.DefaultQueueType(name), Description: about.Description, Tags: about.Tags}
		if name == "/" && v.QueueType == "" && about.IsEmpty() {
			x.given[declared.EntryOf(v).Ref] = true
		} else {
			x.add(v)
		}
	}
	policies, err := x.AMQP.Policies(x.caller, "")
	for _, p := range policies {
		x.addIfComplete(&declared.Policy{
			Name: p.Name, VirtualHost: unlessDefault(p.VirtualHost), Pattern: &p.Pattern, ApplyTo: p.ApplyTo,
			Priority: p.Priority, Definition: amqp.ArgumentsInFile(p.Definition), Operator: p.Operator,
		})
	}
	for _, e := range x.AMQP.Exchanges(x.caller, "") {
		out := &declared.Exchange{Type: e.Type, Internal: e.Internal, Object: declared.Object{
			Name: e.Name, VirtualHost: unlessDefault(e.VirtualHost), Durable: unlessTrue(e.Durable), AutoDelete: e.AutoDelete,
			Arguments: amqp.ArgumentsInFile(e.Arguments), Implied: amqp.ArgumentsInFile(e.Policy),
		}}
		if e.Version == 0 { // every virtual host has it
			x.given[declared.EntryOf(out).Ref] = true
		} else {
			x.addIfComplete(out)
		}
	}
	x.amqpQueues()
	return err
}

func unlessDefault(virtualHost string) string {
	if virtualHost == "/" {
		return ""
	}
	return virtualHost
}

func unlessTrue(value bool) *bool {
	if value {
		return nil
	}
	return &value
}

// gaveWay reports whether a queue's topic has an unusual name, because another one differed only in . and _ from the usual one.
func gaveWay(q *amqp.Queue) bool { return q.Topic != queueapi.Name(q.ID()).Queue().Topic }

func (x *exporting) amqpQueues() {
	var first, last []*amqp.Queue
	all := x.AMQP.Queues(x.caller, "")
	for i := range all {
		switch q := &all[i]; {
		case q.Exclusive, q.Version == 0, x.leftOut[q.Topic]:
		case gaveWay(q):
			last = append(last, q)
		default:
			first = append(first, q)
		}
	}
	for _, q := range slices.Concat(first, last) {
		switch out := x.amqpQueue(q); {
		case q.Foreign && !q.IsStream():
			x.comment(out, "was made by another protocol, so the arguments that a program has declared later are left out: %v", out.Arguments)
		case q.Foreign && len(q.Entry.Log.Partitions) > 1:
			x.comment(out, "is exported only as a topic, because a stream has one partition")
		case strings.HasPrefix(q.Name, "amq."):
			x.comment(out, "is left out, because only the broker gives such names")
			x.leftOut[q.Topic] = true
		case q.AutoDelete && q.Consumed && !x.forMirror: // in a new cluster it would fill up, with no consumer to end it
			x.comment(out, "is left out, because it is temporary: it ends with its last consumer")
			x.leftOut[q.Topic] = true
		case !x.addIfComplete(out):
			x.leftOut[q.Topic] = true
		case gaveWay(q) && !x.image.Collides(q.Name):
			x.comment(out, "has only its arguments here, because its topic %s gets another name in a new cluster", q.Topic)
			x.leftOut[q.Topic] = true
		default:
			x.ofAMQP[q.Topic] = q
		}
	}
}

func (x *exporting) amqpQueue(q *amqp.Queue) *declared.AMQPQueue {
	out := &declared.AMQPQueue{Object: declared.Object{
		Name: q.Name, VirtualHost: unlessDefault(q.VirtualHost), Durable: unlessTrue(q.Durable), AutoDelete: q.AutoDelete,
		Arguments: amqp.ArgumentsInFile(q.Arguments), Implied: amqp.ArgumentsInFile(q.Policy),
	}}
	if x.AMQP.DefaultQueueType(q.VirtualHost) != "" && len(q.Policy) == 0 { // it may be older than that default
		out.Arguments["x-queue-type"] = q.Type()
	}
	if q.Foreign && q.IsStream() { // the topic decides, and may have changed since
		delete(out.Arguments, "x-max-age")
		delete(out.Arguments, "x-max-length-bytes")
	}
	return out
}

func (x *exporting) bindings() {
	unbound := map[amqp.Name]bool{}
	queues := x.AMQP.Queues(x.caller, "")
	for i := range queues {
		q := &queues[i]
		// A mirror gets an auto-delete queue for its jobs. With bindings it would fill up if its consumer never returned.
		unbound[q.ID()] = q.Exclusive || x.forMirror && q.AutoDelete && q.Consumed
	}
	for _, b := range x.AMQP.Bindings(x.caller, "") {
		out := &declared.Binding{Source: b.Source, VirtualHost: unlessDefault(b.VirtualHost), Key: b.Key, Arguments: amqp.ArgumentsInFile(b.Arguments)}
		switch {
		case b.ToExchange:
			out.Exchange = b.Destination
		case unbound[amqp.Name{VirtualHost: b.VirtualHost, Name: b.Destination}]: // it belongs to a connection
			continue
		default:
			out.Queue = b.Destination
		}
		x.addIfComplete(out)
	}
}
