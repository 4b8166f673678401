//go:build ci || processes

package gateways_test

import (
	"net/http"
	"path"
	"regexp"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// ownQueue returns the topic and group that the gateway keeps for a FIFO topic, or for TOPIC.ID of a subscription.
func ownQueue(name string) string {
	return queueapi.Name{VirtualHost: "fanfold.sns", Name: name}.Queue().Topic
}

// isGone reports whether nothing is left of a queue.
func (c snsClient) isGone(name string) bool {
	d := c.node.queues.Definitions()
	return d.Topic(name) == nil && d.Queue(queueapi.Queue{Topic: name, Group: name}).Queue == nil
}

func TestAFIFOTopicComesAndGoesWithItsQueue(t *testing.T) {
	c := startSNS(t)
	topic := c.topic(".fifo")
	q := ownQueue(nameOf(topic))
	c.equal(c.isGone(q), false)
	c.call("DeleteTopic", topic)
	c.equal(c.isGone(q), true)
	c.call("DeleteTopic", topic)

	topic = c.topic(".fifo")
	_, failures, err := admin.DeleteGroups(c.Context(), c.node.admin, []string{ownQueue(nameOf(topic))}, false)
	must(t, failures.First(err))
	c.refused("NotFound", "GetTopicAttributes", topic)
}

func TestASubscriptionGoesWithItsQueue(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	subscription := c.hook(topic).confirm("SubscriptionConfirmation")
	q := ownQueue(nameOf(topic) + "." + nameOf(subscription))
	c.equal(c.isGone(q), false)
	c.call("Unsubscribe", subscription)
	c.equal(c.isGone(q), true)
	c.call("Unsubscribe", subscription)
}

// DeleteTopic has not seen this subscription.
func TestALateSubscriptionLeavesNoQueue(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	q := ownQueue(nameOf(topic) + "." + nameOf(c.hook(topic).confirm("SubscriptionConfirmation")))
	must(t, errOf(c.node.queues.Define(c.Context(), queueapi.Caller{}, nil, queueapi.Change{Key: "sns/topic/" + nameOf(topic), Remove: true})))
	c.awaitGone(q)
}

func TestAnExpiredSubscriptionLeavesNoQueue(t *testing.T) {
	longtest.FromCI(t, "the gateway looks when its long poll of 30 seconds ends")
	c := startSNS(t)
	topic := c.topic("")
	c.hook(topic).next(http.StatusOK)
	var expire queueapi.Change
	for key, d := range c.node.queues.Definitions().Prefix("sns/subscription/" + nameOf(topic) + "/") {
		expire = queueapi.Change{Key: key, Owners: d.Owners, Value: regexp.MustCompile(`"until":"\d{4}`).ReplaceAllString(d.Value, `"until":"2001`)}
	}
	must(t, errOf(c.node.queues.Define(c.Context(), queueapi.Caller{}, nil, expire)))
	c.awaitGone(ownQueue(nameOf(topic) + "." + path.Base(expire.Key)))
}

func (c snsClient) awaitGone(q string) {
	for late := time.After(time.Minute); ; {
		changed := c.node.queues.Changed()
		if c.isGone(q) {
			return
		}
		select {
		case <-changed:
		case <-late:
			c.Fatal("the queue of the subscription stays")
		}
	}
}
