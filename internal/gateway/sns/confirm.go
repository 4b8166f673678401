package sns

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// An endpoint of HTTP has no login. It proves with a token that it has got a message of the gateway.

const tokenLasts = 48 * time.Hour

// awaitConfirmation stops the messages of a subscription until its endpoint sends the token.
func (s *subscription) awaitConfirmation(state string, now time.Time) {
	if s.State != state {
		s.Token = hex.EncodeToString([]byte(rand.Text()))
	}
	s.State, s.Until = state, now.Add(tokenLasts).UTC().Truncate(time.Second)
}

// unsubscribeToken is in the link of each message. The ARN would not do: all who may list subscriptions know it.
func (s *subscription) unsubscribeToken() string {
	sum := sha256.Sum256([]byte(s.Token))
	return hex.EncodeToString(sum[:16])
}

func sameToken(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func (g *Gateway) baseURL(s *subscription) string { return cmp.Or(g.PublicURL, s.BaseURL) }

// link returns the URL of an action. All characters of the parameters are allowed in a query.
func (g *Gateway) link(s *subscription, action, parameters string) string {
	return g.baseURL(s) + "/?Action=" + action + "&" + parameters
}

func (g *Gateway) unsubscribeURL(t *topic, s *subscription) string {
	link := g.link(s, "Unsubscribe", "SubscriptionArn="+s.arn(t))
	if !s.Authenticated {
		link += "&Token=" + s.unsubscribeToken()
	}
	return link
}

// askToConfirm has the token sent to the endpoint of a subscription that is pending or deleted.
func (g *Gateway) askToConfirm(ctx context.Context, t *topic, s *subscription) error {
	kind, text := "SubscriptionConfirmation", "You have chosen to subscribe to the topic %s.\nTo confirm the subscription, visit the SubscribeURL included in this message."
	about := t.arn()
	if s.State == deleted {
		kind, text = "UnsubscribeConfirmation", "You have chosen to deactivate subscription %s.\n"+
			"To cancel this operation and restore the subscription, visit the SubscribeURL included in this message."
		about = s.arn(t)
	}
	id := aws.NewID()
	fields := []field{
		{"Type", kind}, {"MessageId", id}, {"Token", s.Token}, {"TopicArn", t.arn()}, {"Message", fmt.Sprintf(text, about)},
		{"SubscribeURL", g.link(s, "ConfirmSubscription", "TopicArn="+t.arn()+"&Token="+s.Token)}, {"Timestamp", timestamp(g.Queues.Now())},
	}
	signed, err := g.sign(ctx, t, fields)
	if err != nil {
		return err
	}
	body := envelope(append(fields, signed.fields(g.baseURL(s))...), nil)
	results, err := g.Queues.Publish(ctx, itself, ownQueue(s.names()).Topic, []queueapi.Message{post{kind: kind, id: id, body: body}.record()})
	if err != nil {
		return err
	}
	return results[0].Err
}

func (g *Gateway) confirmSubscription(r *aws.Request) error {
	name, err := topicName(r, "TopicArn")
	token, authenticated := r.Text("Token"), strings.EqualFold(r.Text("AuthenticateOnUnsubscribe"), "true")
	if err = cmp.Or(r.Err(), err); err != nil || authenticated && r.NoLogin != nil {
		return cmp.Or(err, r.NoLogin)
	}
	return untilCurrent(func() error {
		defs := g.Queues.Definitions() // a caller without a login may not make the node catch up
		t := g.topicIn(defs, name)
		for s := range g.subscriptionsIn(defs, name) {
			if t == nil || !s.isHTTP() || !sameToken(s.Token, token) || s.State != "" && g.Queues.Now().After(s.Until) {
				continue
			}
			if s.State != "" {
				s = s.clone()
				s.State, s.Until, s.Authenticated = "", time.Time{}, authenticated
				if _, err := g.Queues.Define(r.Context(), r.Caller, nil, s.write(s)); err != nil {
					return err
				}
			}
			r.Out.Text("SubscriptionArn", s.arn(t))
			return nil
		}
		if t == nil && r.NoLogin == nil && g.Queues.May(r.Caller, need(queueapi.OpDescribe, name)) {
			return errNoTopic
		}
		return invalid("Token")
	})
}

func (g *Gateway) unsubscribeByLink(r *aws.Request) error {
	name, id, err := subscriptionNames(r)
	if err != nil {
		return err
	}
	return untilCurrent(func() error {
		defs := g.Queues.Definitions()
		t, s := g.topicIn(defs, name), g.subscriptionIn(defs, name, id)
		if t == nil || s == nil || s.State != "" || s.Authenticated || !sameToken(s.unsubscribeToken(), r.Text("Token")) {
			return errLinkEnded
		}
		s = s.clone()
		s.awaitConfirmation(deleted, g.Queues.Now())
		if _, err := g.Queues.Define(r.Context(), r.Caller, nil, s.write(s)); err != nil {
			return err
		}
		return g.askToConfirm(r.Context(), t, s)
	})
}

var errLinkEnded = notAuthorized.Errorf("This link does not end a subscription. It was used before, or the subscription needs a signed Unsubscribe.")

var errUnsubscribed = errors.New("the subscription has ended")
