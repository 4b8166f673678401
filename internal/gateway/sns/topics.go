package sns

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// topicName returns the full name in a parameter with a topic's ARN. Its account does not count.
func topicName(r *aws.Request, parameter string) (string, error) {
	arn, ok := aws.ParseARN(r.Text(parameter))
	if !ok {
		return "", invalid("%s Reason: An ARN must have at least 6 elements, not %d", parameter, strings.Count(r.Text(parameter), ":")+1)
	}
	if arn.Service != "sns" || !isTopicName(arn.Resource) {
		return "", invalid("%s", parameter)
	}
	return r.Home().FullName(arn.Region, arn.Resource), nil
}

// topicFor returns the topic that a parameter names, if the caller may do the operation to it.
func (g *Gateway) topicFor(r *aws.Request, parameter string, op queueapi.Operation) (*topic, error) {
	name, err := topicName(r, parameter)
	if err = cmp.Or(r.Err(), err); err == nil {
		err = g.Queues.Allow(r.Caller, need(op, name))
	}
	if err != nil {
		return nil, err
	}
	return g.findTopic(r.Context(), name)
}

// changeTopic stores what change does to the topic that a parameter names.
func (g *Gateway) changeTopic(r *aws.Request, parameter string, change func(*topic) error) error {
	return untilCurrent(func() error {
		t, err := g.topicFor(r, parameter, queueapi.OpConfigure)
		if err != nil {
			return err
		}
		t = t.clone()
		if err := cmp.Or(change(t), r.Err()); err != nil {
			return err
		}
		return g.writeTopic(r, queueapi.OpConfigure, t)
	})
}

func attributesOf(r *aws.Request) map[string]string {
	return r.TextMap("", "Attributes.entry", "key", "value")
}

// askedTopic returns the topic that CreateTopic describes, and the names of the attributes that it gives.
func askedTopic(r *aws.Request) (t *topic, given []string, err error) {
	name, attributes := r.Text("Name"), attributesOf(r)
	if fifo := strings.EqualFold(attributes[fifoTopic], "true"); fifo && (!isTopicName(name) || !isFIFO(name)) {
		return nil, nil, invalid("Fifo Topic names must end with .fifo and must be made up of only uppercase and lowercase ASCII letters, " +
			"numbers, underscores, and hyphens, and must be between 1 and 256 characters long.")
	} else if !isTopicName(name) || isFIFO(name) != fifo {
		return nil, nil, invalid("Topic Name")
	}
	t = &topic{stored: stored{key: topicPrefix + r.FullName(name)}, Salt: rand.Text(), Region: r.Region, Attributes: map[string]string{}, Tags: map[string]string{}}
	given = slices.Sorted(maps.Keys(attributes))
	for _, attribute := range given {
		if err := t.set(attribute, attributes[attribute]); err != nil {
			return nil, nil, invalid("Attributes Reason: %v", err)
		}
	}
	return t, given, cmp.Or(t.addTags(r), refuseDataProtection(r), r.Err())
}

func (g *Gateway) createTopic(r *aws.Request) error {
	t, given, err := askedTopic(r)
	if err != nil {
		return err
	}
	create := need(queueapi.OpCreate, t.name())
	if err := g.Queues.Allow(r.Caller, create); err != nil {
		return err
	}
	err = untilCurrent(func() error {
		has, err := g.findTopic(r.Context(), t.name())
		if err == nil {
			t.Region = has.Region
			return sameTopic(has, t, given)
		} else if !errors.Is(err, errNoTopic) {
			return err
		}
		if isFIFO(t.name()) {
			t.FirstSequence = g.Queues.Now().UnixNano() // so they also grow if the topic is created again
		}
		return g.writeTopic(r, queueapi.OpCreate, t)
	})
	r.Out.Text("TopicArn", t.arn())
	return err
}

// sameTopic returns an error if what was asked for differs from the topic that exists.
func sameTopic(has, asked *topic, given []string) error {
	is, want := has.shown(), asked.shown()
	if slices.ContainsFunc(given, func(name string) bool { return !sameValue(is[name], want[name]) }) {
		return invalid("Attributes Reason: Topic already exists with different attributes")
	}
	for key, value := range asked.Tags {
		if its, ok := has.Tags[key]; !ok || its != value {
			return invalid("Tags Reason: Topic already exists with different tags")
		}
	}
	return nil
}

// deleteTopic deletes the queues first. If the node dies in between, the call can be repeated.
func (g *Gateway) deleteTopic(r *aws.Request) error {
	t, err := g.topicFor(r, "TopicArn", queueapi.OpDelete)
	if errors.Is(err, errNoTopic) {
		return nil
	} else if err != nil {
		return err
	}
	defs := g.Queues.Definitions()
	for s := range g.subscriptionsIn(defs, t.name()) {
		if err := g.deleteQueue(r.Context(), defs.Queue(ownQueue(s.names()))); err != nil {
			return err
		}
	}
	return g.remove(r, need(queueapi.OpDelete, t.name()), t.key, ownQueue(t.name(), ""))
}

const pageSize = 100

// writePage writes one page of a list. all yields keys in ascending order, and item returns what writes
// the fields of a key's member, or nil if it is not shown.
func writePage(r *aws.Request, list string, all iter.Seq2[string, queueapi.Definition], item func(key string) func()) error {
	after, err := base64.RawURLEncoding.DecodeString(r.Text("NextToken"))
	if err != nil || len(after) > 0 && !strings.HasPrefix(string(after), keyPrefix) {
		return invalid("NextToken")
	}
	last, count, more := string(after), 0, false
	r.Out.Open(list)
	r.Out.OpenList("", "member")
	for key := range all {
		if key <= last {
			continue
		}
		write := item(key)
		if more = write != nil && count == pageSize; more {
			break
		} else if write != nil {
			r.Out.OpenItem()
			write()
			r.Out.Close()
			last, count = key, count+1
		}
	}
	r.Out.Close()
	if r.Out.Close(); more {
		r.Out.Text("NextToken", base64.RawURLEncoding.EncodeToString([]byte(last)))
	}
	return nil
}

// isListed reports whether the lists of a request show a topic and its subscriptions.
func (g *Gateway) isListed(r *aws.Request, t *topic) bool {
	_, here := r.InRegion(t.name())
	return (here || r.Has("TopicArn")) && g.Queues.May(r.Caller, need(queueapi.OpDescribe, t.name()))
}

func (g *Gateway) listTopics(r *aws.Request) error {
	defs := g.Queues.Definitions()
	return writePage(r, "Topics", defs.Prefix(topicPrefix), func(key string) func() {
		t := g.topicIn(defs, key[len(topicPrefix):])
		if t == nil || !g.isListed(r, t) {
			return nil
		}
		return func() { r.Out.Text("TopicArn", t.arn()) }
	})
}

func writeAttributes(r *aws.Request, attributes map[string]string) {
	r.Out.Open("Attributes")
	r.Out.OpenMap("", "entry", "key", "value")
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		r.Out.Entry(name, attributes[name])
	}
	r.Out.Close()
	r.Out.Close()
}

func (g *Gateway) getTopicAttributes(r *aws.Request) error {
	t, err := g.topicFor(r, "TopicArn", queueapi.OpDescribe)
	if err != nil {
		return err
	}
	shown, counts := t.shown(), map[string]int{}
	for s := range g.subscriptionsIn(g.Queues.Definitions(), t.name()) {
		counts[s.State]++
	}
	for state, name := range map[string]string{"": "SubscriptionsConfirmed", pending: "SubscriptionsPending", deleted: "SubscriptionsDeleted"} {
		shown[name] = strconv.Itoa(counts[state])
	}
	writeAttributes(r, shown)
	return nil
}

func (g *Gateway) setTopicAttributes(r *aws.Request) error {
	name := r.Text("AttributeName")
	var changed *topic
	err := g.changeTopic(r, "TopicArn", func(t *topic) error {
		if changed = t; name == fifoTopic {
			return invalid("AttributeName")
		}
		if err := t.set(name, r.Text("AttributeValue")); err != nil {
			return invalid("%v", err)
		}
		return nil
	})
	if err == nil && name == deliveryPolicy {
		for s := range g.subscriptionsIn(g.Queues.Definitions(), changed.name()) {
			err = cmp.Or(err, g.applyRate(r.Context(), changed, s))
		}
	}
	return err
}

func refuseDataProtection(r *aws.Request) error {
	if r.Text("DataProtectionPolicy") != "" {
		return invalid("DataProtectionPolicy Reason: Fanfold does not inspect or mask messages, so it takes no such policy.")
	}
	return nil
}

func (g *Gateway) getDataProtectionPolicy(r *aws.Request) error {
	_, err := g.topicFor(r, "ResourceArn", queueapi.OpDescribe)
	return err
}

func (g *Gateway) putDataProtectionPolicy(r *aws.Request) error {
	_, err := g.topicFor(r, "ResourceArn", queueapi.OpConfigure)
	return cmp.Or(err, refuseDataProtection(r))
}
