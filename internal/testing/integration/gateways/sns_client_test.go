//go:build ci || processes

package gateways_test

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/server"
)

// snsNode is a node whose port for SQS and SNS serves nobody without a key.
type snsNode struct {
	url, audit string
	admin      *admin.Client
	queues     *queueapi.Service
	findings   *finding.Registry
	metrics    *prometheus.Registry
	hooks      *httptest.Server // the only allowed host
	handlers   sync.Map         // of hooks, by path
}

// startSNS starts a node, and returns the client of a super user.
func startSNS(t *testing.T) snsClient {
	t.Parallel()
	n := &snsNode{}
	n.hooks = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handler, ok := n.handlers.Load(r.URL.Path); ok {
			handler.(http.HandlerFunc)(w, r)
		}
	}))
	t.Cleanup(n.hooks.Close)
	port, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	static := with(nil, "authorizer.class.name", authorizer, "super.users", "User:ANONYMOUS;User:root", "sns.http.allowed.hosts", n.hooks.Listener.Addr().String())
	s := startNode(t, static, func(cfg *server.Config) {
		cfg.SQSListener = seemsPublic{port}
		n.metrics = cfg.Registry
	})
	n.findings = s.Node.Findings()
	n.url = "http://" + port.Addr().String()
	n.audit = s.audit
	n.queues = s.Queues
	n.admin, err = admin.Connect(t.Context(), admin.Options{Brokers: []string{s.Broker.Addr("PLAINTEXT").String()}, Timeout: time.Minute, Version: "test"})
	must(t, err)
	t.Cleanup(n.admin.Close)
	return snsClient{T: t, node: n}.newUser("root")
}

// newUser returns the client of a new user.
func (c snsClient) newUser(name string) snsClient {
	c.Helper()
	must(c.T, admin.CreateUser(c.Context(), c.node.admin, name, "password"))
	return c.newKey(name)
}

// newKey returns a client with a new access key of a user.
func (c snsClient) newKey(user string) snsClient {
	c.Helper()
	key, err := admin.CreateAccessKey(c.Context(), c.node.admin, user)
	must(c.T, err)
	return snsClient{c.T, c.node, key}
}

var names atomic.Int32

// unique returns a name that no test has used.
func unique(suffix string) string { return fmt.Sprint("n", names.Add(1), suffix) }

// snsClient calls SNS and SQS by the Query protocol.
type snsClient struct {
	*testing.T
	node *snsNode
	key  accesskey.Key
}

type snsAnswer struct {
	t      *testing.T
	status int
	xml    string
}

// all returns the texts of the elements with a name.
func (a snsAnswer) all(name string) (texts []string) {
	for _, element := range regexp.MustCompile(`(?s)<`+name+`>.*?</`+name+`>`).FindAllString(a.xml, -1) {
		var text string
		must(a.t, xml.Unmarshal([]byte(element), &text))
		texts = append(texts, text)
	}
	return texts
}

func (a snsAnswer) get(name string) string { return cmp.Or(a.all(name)...) }

func (a snsAnswer) attributes() map[string]string {
	all, values := map[string]string{}, a.all("value")
	for i, key := range a.all("key") {
		all[key] = values[i]
	}
	return all
}

func (c snsClient) send(r *http.Request) snsAnswer {
	c.Helper()
	resp, body := sendRequest(c.T, r)
	return snsAnswer{c.T, resp.StatusCode, body}
}

// visit gets a link of the node, without a signature.
func (c snsClient) visit(link string) snsAnswer {
	if c.Helper(); !strings.HasPrefix(link, c.node.url+"/") {
		c.Fatalf("%q is no link of the node", link)
	}
	return c.send(newRequest(c.T, http.MethodGet, link, ""))
}

// try calls an action with parameters that are NAME=VALUE. @NAME=VALUE is an attribute of a topic or subscription.
func (c snsClient) try(action string, parameters ...string) snsAnswer {
	form := url.Values{"Action": {action}, "Version": {"2010-03-31"}}
	for i, p := range parameters {
		name, value, _ := strings.Cut(p, "=")
		if attribute, ok := strings.CutPrefix(name, "@"); ok {
			form.Set(fmt.Sprintf("Attributes.entry.%d.key", i+1), attribute)
			name = fmt.Sprintf("Attributes.entry.%d.value", i+1)
		}
		form.Set(name, value)
	}
	body := form.Encode()
	r := newRequest(c.T, http.MethodPost, c.node.url, body)
	sigv4.Sign(r, []byte(body), c.key.ID, c.key.Secret, "eu-west-1", "sns", time.Now())
	return c.send(r)
}

func (c snsClient) call(action string, parameters ...string) snsAnswer {
	c.Helper()
	a := c.try(action, parameters...)
	if a.status != http.StatusOK {
		c.Fatalf("%s: %s", action, a.xml)
	}
	return a
}

// refused expects an error whose code and message have a text.
func (c snsClient) refused(want, action string, parameters ...string) {
	c.Helper()
	if a := c.try(action, parameters...); a.status == http.StatusOK || !strings.Contains(fmt.Sprint(a.status, " ", a.get("Code"), ": ", a.get("Message")), want) {
		c.Errorf("%s %.200q: got %d %.500s, want %s", action, parameters, a.status, a.xml, want)
	}
}

func (c snsClient) equal(got, want any) {
	if c.Helper(); fmt.Sprint(got) != fmt.Sprint(want) {
		c.Errorf("got  %v\nwant %v", got, want)
	}
}

// topic makes a topic, and returns the parameter that names it.
func (c snsClient) topic(suffix string, attributes ...string) string {
	c.Helper()
	return "TopicArn=" + c.call("CreateTopic", append(attributes, "Name="+unique(suffix), fmt.Sprint("@FifoTopic=", suffix != ""))...).get("TopicArn")
}

const ofSQS = "Version=2012-11-05"

func (c snsClient) queue(suffix string) string {
	c.Helper()
	name := unique(suffix)
	parameters := []string{ofSQS, "QueueName=" + name}
	if suffix != "" {
		parameters = append(parameters, "Attribute.1.Name=FifoQueue", "Attribute.1.Value=true")
	}
	c.call("CreateQueue", parameters...)
	return name
}

func arnOf(queue string) string { return "arn:aws:sqs:eu-west-1:000000000000:" + queue }

func redriveTo(queue string) string {
	return `@RedrivePolicy={"deadLetterTargetArn":"` + arnOf(queue) + `"}`
}

const raw = "@RawMessageDelivery=true"

// subscribe returns the parameter that names the subscription.
func (c snsClient) subscribe(topic, queue string, attributes ...string) string {
	c.Helper()
	return "SubscriptionArn=" + c.call("Subscribe", append(attributes, topic, "Protocol=sqs", "Endpoint="+arnOf(queue))...).get("SubscriptionArn")
}

// receive takes what a queue has, without waiting.
func (c snsClient) receive(queue string, parameters ...string) snsAnswer {
	c.Helper()
	return c.call("ReceiveMessage", append(parameters, ofSQS, "QueueUrl="+queue, "MaxNumberOfMessages=10", "MessageAttributeName.1=All")...)
}

// bodies waits until it has received and deleted so many messages.
func (c snsClient) bodies(queue string, count int) (all []string) {
	c.Helper()
	for len(all) < count {
		a := c.receive(queue, "WaitTimeSeconds=20")
		if all = append(all, a.all("Body")...); a.get("Body") == "" {
			c.Fatalf("%s has only %q", queue, all)
		}
		for _, handle := range a.all("ReceiptHandle") {
			c.call("DeleteMessage", ofSQS, "QueueUrl="+queue, "ReceiptHandle="+handle)
		}
	}
	return all
}

func (c snsClient) deliveries(protocol, result string) float64 {
	families, err := c.node.metrics.Gather()
	must(c.T, err)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "fanfold_sns_deliveries_total" && m.GetLabel()[0].GetValue() == protocol && m.GetLabel()[1].GetValue() == result {
				return m.GetCounter().GetValue()
			}
		}
	}
	return 0
}

func valueOf(parameter string) string { return parameter[strings.Index(parameter, "=")+1:] }

func nameOf(topic string) string { return topic[strings.LastIndex(topic, ":")+1:] }
