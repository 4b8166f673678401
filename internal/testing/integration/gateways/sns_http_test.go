//go:build ci || processes

package gateways_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// hook is an endpoint. It answers each request when the test says how.
type hook struct {
	snsClient
	url      string
	requests chan hookRequest
}

type hookRequest struct {
	http.Header
	body   string
	status chan int
}

// hook subscribes an endpoint that has not confirmed yet.
func (c snsClient) hook(topic string, attributes ...string) hook {
	c.Helper()
	path := "/" + unique("")
	h := hook{c, c.node.hooks.URL + path, make(chan hookRequest, 100)}
	c.node.handlers.Store(path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the test finds what is missing
		request := hookRequest{r.Header, string(body), make(chan int, 1)}
		h.requests <- request
		select {
		case status := <-request.status:
			w.WriteHeader(status)
		case <-c.Context().Done():
		}
	}))
	c.equal(c.call("Subscribe", append(attributes, topic, "Protocol=http", "Endpoint="+h.url)...).get("SubscriptionArn"), "pending confirmation")
	return h
}

func (h hook) next(status int) hookRequest {
	h.Helper()
	select {
	case r := <-h.requests:
		r.status <- status
		return r
	case <-time.After(time.Minute):
		h.Fatal("the endpoint gets no request")
		return hookRequest{}
	}
}

// confirm returns the parameter that names the subscription.
func (h hook) confirm(kind string) string {
	h.Helper()
	r := h.next(http.StatusOK)
	fields := h.verified(r.body)
	h.equal([]string{fields["Type"], r.Get("X-Amz-Sns-Message-Type")}, []string{kind, kind})
	h.equal(h.visit(fields["SubscribeURL"]+"0").get("Code"), "InvalidParameter")
	return "SubscriptionArn=" + h.visit(fields["SubscribeURL"]).get("SubscriptionArn")
}

func TestLifeOfAnEndpoint(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	h := c.hook(topic)
	c.equal(c.call("ListSubscriptionsByTopic", topic).get("SubscriptionArn"), "PendingConfirmation")
	c.call("Publish", topic, "Message=too early")
	subscription := h.confirm("SubscriptionConfirmation")

	id := c.call("Publish", topic, "Message=m").get("MessageId")
	r := h.next(http.StatusNoContent)
	fields := c.verified(r.body)
	c.equal([]string{fields["Message"], r.Get("X-Amz-Sns-Message-Id"), r.Get("X-Amz-Sns-Topic-Arn"), r.Get("X-Amz-Sns-Subscription-Arn"), r.Get("Content-Type"), r.Get("User-Agent")},
		[]string{"m", id, valueOf(topic), valueOf(subscription), "text/plain; charset=UTF-8", "Amazon Simple Notification Service Agent"})

	withoutToken, _, _ := strings.Cut(fields["UnsubscribeURL"], "&Token=")
	c.equal([]int{c.visit(withoutToken).status, c.visit(withoutToken + "&Token=").status, c.visit(fields["UnsubscribeURL"]).status}, []int{403, 403, 200})
	c.refused("NotFound", "GetSubscriptionAttributes", subscription)
	c.call("Publish", topic, "Message=while it is deleted")
	c.equal(h.confirm("UnsubscribeConfirmation"), subscription)

	c.call("SetSubscriptionAttributes", subscription, "AttributeName=RawMessageDelivery", "AttributeValue=true")
	for _, policy := range []string{`{"throttlePolicy":{"maxReceivesPerSecond":100}}`, ""} {
		c.call("SetSubscriptionAttributes", subscription, "AttributeName=DeliveryPolicy", "AttributeValue="+policy)
		c.call("Publish", topic, "Message=as it is")
		r = h.next(http.StatusOK)
		c.equal(r.Get("X-Amz-Sns-Rawdelivery")+r.body, "trueas it is")
	}
	c.call("Unsubscribe", subscription)
	c.hasNoOwnQueue(topic)
}

func TestRetriesWhileAnotherEndpointHangs(t *testing.T) {
	c := startSNS(t)
	topic, dead := c.topic(""), c.queue("")
	c.hook(topic).confirm("SubscriptionConfirmation") // and then it answers no more
	h := c.hook(topic, raw, redriveTo(dead), `@DeliveryPolicy={"healthyRetryPolicy":{"numRetries":2,"numNoDelayRetries":2}}`)
	h.confirm("SubscriptionConfirmation")
	for message, statuses := range map[string][]int{"late": {500, 429, 200}, "never": {500, 502, 503}, "refused": {404}, "moved": {302}} {
		c.call("Publish", topic, "Message="+message)
		for _, status := range statuses {
			c.equal(h.next(status).body, message)
		}
		if message != "late" {
			c.equal(c.bodies(dead, 1), []string{message})
		}
	}
	c.call("DeleteTopic", topic)
	c.hasNoOwnQueue(topic)
}

func TestHostThatIsNotListed(t *testing.T) {
	c := startSNS(t)
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was called") }))
	defer other.Close()
	c.refused("not allowed by sns.http.allowed.hosts", "Subscribe", c.topic(""), "Protocol=http", "Endpoint="+other.URL)
}
