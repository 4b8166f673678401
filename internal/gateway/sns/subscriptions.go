package sns

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Limits of one topic. Publish waits for all its subscriptions, and each of HTTP has a queue.
const (
	maxSubscriptions     = 1000
	maxFIFOSubscriptions = 100
	maxHTTPSubscriptions = 100
	maxEndpointBytes     = 2048
)

// routeNeeds returns the rights for making a subscription: to read the topic, and to write to its queues.
func (s *subscription) routeNeeds() []queueapi.Need {
	topic, _ := s.names()
	needs := []queueapi.Need{need(queueapi.OpRead, topic)}
	if name, ok := queueName(s.Home, s.Endpoint); ok {
		needs = append(needs, queueapi.Need{Op: queueapi.OpPublish, Queue: sqs.QueueOf(name)})
	}
	if name := s.deadLetterQueue(); name != "" {
		needs = append(needs, queueapi.Need{Op: queueapi.OpPublish, Queue: sqs.QueueOf(name)})
	}
	return needs
}

// changeNeed returns the right for changing or ending a subscription. That of another user needs the right
// to configure the topic.
func (s *subscription) changeNeed(c queueapi.Caller) queueapi.Need {
	topic, _ := s.names()
	if s.Principal == c.Principal.String() {
		return need(queueapi.OpRead, topic)
	}
	return need(queueapi.OpConfigure, topic)
}

// askedSubscription returns the subscription that Subscribe describes, and the names of the attributes that it gives.
func (g *Gateway) askedSubscription(r *aws.Request, t *topic) (s *subscription, given []string, err error) {
	s = &subscription{
		Protocol: r.Text("Protocol"), Endpoint: r.Text("Endpoint"), Attributes: map[string]string{}, Principal: r.Caller.Principal.String(), BaseURL: r.BaseURL(),
		Home: r.Home(),
	}
	target, fifo := s.Endpoint, isFIFO(t.name())
	switch s.Protocol {
	case protocolSQS:
		if target, s.Authenticated = queueName(s.Home, s.Endpoint); !s.Authenticated {
			return nil, nil, invalid("SQS endpoint ARN")
		} else if isFIFO(target) && !fifo {
			return nil, nil, invalid("Invalid parameter: Endpoint Reason: FIFO SQS Queues can not be subscribed to standard SNS topics")
		}
	case protocolHTTP, protocolHTTPS:
		if fifo {
			return nil, nil, invalid("Invalid protocol type: %s", s.Protocol)
		} else if !strings.HasPrefix(s.Endpoint, s.Protocol+"://") {
			return nil, nil, invalid("Endpoint must match the specified protocol")
		} else if err := g.Outbound.Check(s.Endpoint); err != nil {
			return nil, nil, invalid("Endpoint Reason: %v", err)
		}
	default:
		return nil, nil, invalid("Amazon SNS does not support this protocol string: %.100s. %s", s.Protocol, onlyQueuesAndHTTP)
	}
	if len(s.Endpoint) > maxEndpointBytes || !aws.IsText([]byte(s.Endpoint)) {
		return nil, nil, invalid("Endpoint")
	}
	s.key, s.owners = subscriptionKey(t.name(), t.idOf(target)), []queueapi.Owner{cluster.DefinitionOwner(t.key)}
	attributes := attributesOf(r)
	given = slices.Sorted(maps.Keys(attributes))
	for _, name := range given {
		err = cmp.Or(err, s.set(name, attributes[name], fifo))
	}
	if err = cmp.Or(err, s.checkFilter()); err != nil {
		return nil, nil, invalid("Attributes Reason: %v", err)
	}
	return s, given, r.Err()
}

func (g *Gateway) subscribe(r *aws.Request) error {
	var t *topic
	var s *subscription
	err := untilCurrent(func() (err error) {
		if t, err = g.topicFor(r, "TopicArn", queueapi.OpRead); err == nil {
			s, err = g.addSubscription(r, t)
		}
		return err
	})
	if err != nil {
		return err
	}
	if s.State == pending {
		err = g.askToConfirm(r.Context(), t, s)
	}
	if s.State == pending && !strings.EqualFold(r.Text("ReturnSubscriptionArn"), "true") {
		r.Out.Text("SubscriptionArn", "pending confirmation")
	} else {
		r.Out.Text("SubscriptionArn", s.arn(t))
	}
	return err
}

// addSubscription stores the subscription of a request, or returns the one that is there.
func (g *Gateway) addSubscription(r *aws.Request, t *topic) (*subscription, error) {
	s, given, err := g.askedSubscription(r, t)
	if err != nil {
		return nil, err
	}
	needs, defs := s.routeNeeds(), g.Queues.Definitions()
	if err := g.Queues.Allow(r.Caller, needs...); err != nil {
		return nil, err
	}
	g.giveTo(r.Caller, s)
	switch has := g.subscriptionIn(defs, t.name(), s.id()); {
	case has == nil:
		if err := g.checkRoom(defs, t, s); err != nil {
			return nil, err
		}
	case has.State == deleted:
		s.version = has.version
	case has.Endpoint != s.Endpoint:
		return nil, invalid("Endpoint Reason: %s is subscribed already, and on this broker %s is the same queue. "+
			"Give the queues different names, or keep regions apart with the broker's setting sqs.home.region.", has.Endpoint, s.Endpoint)
	default:
		is, want := has.shown(t), s.shown(t)
		if slices.ContainsFunc(given, func(name string) bool { return !sameValue(is[name], want[name]) }) {
			return nil, invalid("Attributes Reason: Subscription already exists with different attributes")
		}
		takesOver := g.takesOver(r.Caller, has)
		if has.State != pending && !takesOver {
			g.Queues.Spread(r.Context()) // another caller may still wait for that
			return has, nil
		}
		s = has.clone()
		if takesOver {
			g.giveTo(r.Caller, s)
			needs = s.routeNeeds()
		}
		if has.State != pending {
			return s, g.writeSubscription(r, needs, t, s)
		}
	}
	if s.isHTTP() {
		s.awaitConfirmation(pending, g.Queues.Now())
	}
	err = g.writeSubscription(r, needs, t, s)
	if kindOf(err) == queueapi.NotFound && s.isHTTP() { // the topic was just deleted
		err = errNoTopic
	}
	return s, err
}

// takesOver reports whether a caller who subscribes a URL again becomes its owner. While the subscription works,
// that needs the right to change it.
func (g *Gateway) takesOver(c queueapi.Caller, s *subscription) bool {
	if g.stopped(s) != nil {
		return true
	}
	stored, _ := g.Queues.Definitions().Get(s.key)
	next := g.Queues.RunAs(c)
	isOwner := stored.RunAs != nil && stored.RunAs.Principal == next.Principal
	return s.isHTTP() && !isOwner && g.Queues.May(c, s.changeNeed(c))
}

func (g *Gateway) checkRoom(defs queueapi.Definitions, t *topic, s *subscription) error {
	all, ofHTTP := 0, 0
	for other := range g.subscriptionsIn(defs, t.name()) {
		if all++; other.isHTTP() {
			ofHTTP++
		}
	}
	if all >= maxSubscriptions || isFIFO(t.name()) && all >= maxFIFOSubscriptions || s.isHTTP() && ofHTTP >= maxHTTPSubscriptions {
		return tooManySubscribed.Errorf("A topic has at most %d subscriptions, %d of them of HTTP, and a FIFO topic %d.", maxSubscriptions, maxHTTPSubscriptions, maxFIFOSubscriptions)
	}
	return nil
}

// subscriptionNames returns the topic and the id in the parameter SubscriptionArn.
func subscriptionNames(r *aws.Request) (topic, id string, _ error) {
	text := r.Text("SubscriptionArn")
	arn, ok := aws.ParseARN(text)
	if !ok {
		return "", "", invalid("SubscriptionArn Reason: An ARN must have at least 6 elements, not %d", strings.Count(text, ":")+1)
	}
	if topic, id, _ = strings.Cut(arn.Resource, ":"); arn.Service != "sns" || !isTopicName(topic) || !aws.IsName(id, 100) {
		return "", "", invalid("SubscriptionId")
	}
	return r.Home().FullName(arn.Region, topic), id, r.Err()
}

// subscriptionFor returns the subscription of a request, if the caller may describe its topic.
func (g *Gateway) subscriptionFor(r *aws.Request) (*topic, *subscription, error) {
	name, id, err := subscriptionNames(r)
	if err == nil {
		err = g.Queues.Allow(r.Caller, need(queueapi.OpDescribe, name))
	}
	if err != nil {
		return nil, nil, err
	}
	return g.findSubscription(r.Context(), name, id)
}

func (g *Gateway) unsubscribe(r *aws.Request) error {
	if r.Has("Token") {
		return g.unsubscribeByLink(r)
	} else if r.NoLogin != nil {
		return r.NoLogin
	}
	_, s, err := g.subscriptionFor(r)
	if errors.Is(err, errNoSubscription) {
		return nil
	} else if err != nil {
		return err
	}
	right := s.changeNeed(r.Caller)
	if err = g.Queues.Allow(r.Caller, right); err == nil && s.State == pending {
		err = invalid("SubscriptionArn Reason: Cannot unsubscribe a subscription that is pending confirmation")
	}
	if err == nil {
		err = g.remove(r, right, s.key, ownQueue(s.names()))
	}
	return err
}

func (g *Gateway) getSubscriptionAttributes(r *aws.Request) error {
	t, s, err := g.subscriptionFor(r)
	if err != nil {
		return err
	}
	all := s.shown(t)
	if err := g.stopped(s); err != nil {
		all["FanfoldProblem"] = err.Error()
	} else if pause, _ := g.Queues.AdmitWork(s.key); pause > time.Second {
		all["FanfoldProblem"] = "the quota of the subscription's owner is used up, so its messages wait; raise it with: fanfold quota set"
	}
	writeAttributes(r, all)
	return nil
}

func (g *Gateway) setSubscriptionAttributes(r *aws.Request) error {
	name, value := r.Text("AttributeName"), r.Text("AttributeValue")
	return untilCurrent(func() error {
		t, s, err := g.subscriptionFor(r)
		if err != nil {
			return err
		}
		s = s.clone()
		if err := cmp.Or(s.set(name, value, isFIFO(t.name())), s.checkFilter()); err != nil {
			return invalid("%v", err)
		}
		return g.writeSubscription(r, append(s.routeNeeds(), s.changeNeed(r.Caller)), t, s)
	})
}

func (g *Gateway) listSubscriptions(r *aws.Request) error {
	return g.writeSubscriptions(r, subscriptionPrefix)
}

func (g *Gateway) listSubscriptionsByTopic(r *aws.Request) error {
	t, err := g.topicFor(r, "TopicArn", queueapi.OpDescribe)
	if err != nil {
		return err
	}
	return g.writeSubscriptions(r, subscriptionKey(t.name(), ""))
}

// shownStates stand in lists in place of an ARN.
var shownStates = map[string]string{pending: "PendingConfirmation", deleted: "Deleted"}

func (g *Gateway) writeSubscriptions(r *aws.Request, prefix string) error {
	defs := g.Queues.Definitions()
	return writePage(r, "Subscriptions", defs.Prefix(prefix), func(key string) func() {
		name, id, _ := strings.Cut(key[len(subscriptionPrefix):], "/")
		t, s := g.topicIn(defs, name), g.subscriptionIn(defs, name, id)
		if t == nil || s == nil || !g.isListed(r, t) {
			return nil
		}
		return func() {
			r.Out.Text("SubscriptionArn", cmp.Or(shownStates[s.State], s.arn(t)))
			r.Out.Text("Owner", aws.Account)
			r.Out.Text("Protocol", s.Protocol)
			r.Out.Text("Endpoint", s.shownEndpoint())
			r.Out.Text("TopicArn", t.arn())
		}
	})
}
