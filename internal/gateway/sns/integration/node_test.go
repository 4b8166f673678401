package integration_test

import (
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/server"
)

// node is the one node of all tests. Its port for SQS and SNS serves nobody without a key.
var node struct {
	url, audit string
	admin      *admin.Client
	queues     *queueapi.Service
	root       accesskey.Key // of a super user
	metrics    *prometheus.Registry
	hooks      *httptest.Server // the only allowed host
	handlers   sync.Map         // of hooks, by path
}

// seemsPublic is a listener on loopback that does not say so.
type seemsPublic struct{ net.Listener }

func (seemsPublic) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero} }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestMain(m *testing.M) {
	ctx, dir := context.Background(), must(os.MkdirTemp("", "sns"))
	defer os.RemoveAll(dir)
	node.hooks = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handler, ok := node.handlers.Load(r.URL.Path); ok {
			handler.(http.HandlerFunc)(w, r)
		}
	}))
	defer node.hooks.Close()
	node.audit = filepath.Join(dir, "audit.log")
	static := map[string]string{
		"listeners": "PLAINTEXT://127.0.0.1:0", "offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1",
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:root",
		"sns.http.allowed.hosts": node.hooks.Listener.Addr().String(),
	}
	settings := must(configs.EffectiveBroker(configs.BrokerConfig{Static: static}))
	settings.DataDir, settings.NodeID, settings.HTTPListen, settings.MemoryLimitBytes = filepath.Join(dir, "data"), 1, "127.0.0.1:0", 0
	cfg, port := server.ConfigOf(settings, static, "test", slog.New(slog.DiscardHandler)), must(net.Listen("tcp", "127.0.0.1:0"))
	cfg.SQSListener, cfg.AuditFile = seemsPublic{port}, node.audit
	node.url, node.metrics = "http://"+port.Addr().String(), cfg.Registry
	s := must(server.Open(ctx, cfg))
	defer func() { must(0, s.Close(ctx)) }()
	must(0, s.WaitReady(ctx))
	node.admin = must(admin.Connect(ctx, admin.Options{Brokers: []string{s.Broker.Addr("PLAINTEXT").String()}, Timeout: time.Minute, Version: "test"}))
	defer node.admin.Close()
	node.queues, node.root = s.Queues, newUser("root")
	m.Run()
}

func newUser(name string) accesskey.Key {
	must(0, admin.CreateUser(context.Background(), node.admin, name, "password"))
	return must(admin.CreateAccessKey(context.Background(), node.admin, name))
}

var names atomic.Int32

// unique returns a name that no test has used.
func unique(suffix string) string { return fmt.Sprint("n", names.Add(1), suffix) }

// client calls SNS and SQS by the Query protocol.
type client struct {
	*testing.T
	key accesskey.Key
}

func begin(t *testing.T) client {
	t.Parallel()
	return client{t, node.root}
}

type answer struct {
	status int
	xml    string
}

// all returns the texts of the elements with a name.
func (a answer) all(name string) (texts []string) {
	for _, element := range regexp.MustCompile(`(?s)<`+name+`>.*?</`+name+`>`).FindAllString(a.xml, -1) {
		var text string
		must(0, xml.Unmarshal([]byte(element), &text))
		texts = append(texts, text)
	}
	return texts
}

func (a answer) get(name string) string { return cmp.Or(a.all(name)...) }

func (a answer) attributes() map[string]string {
	all, values := map[string]string{}, a.all("value")
	for i, key := range a.all("key") {
		all[key] = values[i]
	}
	return all
}

func send(r *http.Request) answer {
	resp := must((&http.Transport{DisableKeepAlives: true}).RoundTrip(r))
	defer resp.Body.Close()
	return answer{resp.StatusCode, string(must(io.ReadAll(resp.Body)))}
}

// visit gets a link of the node, without a signature.
func (c client) visit(link string) answer {
	if c.Helper(); !strings.HasPrefix(link, node.url+"/") {
		c.Fatalf("%q is no link of the node", link)
	}
	return send(must(http.NewRequestWithContext(c.Context(), http.MethodGet, link, nil)))
}

// try calls an action with parameters that are NAME=VALUE. @NAME=VALUE is an attribute of a topic or subscription.
func (c client) try(action string, parameters ...string) answer {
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
	r := must(http.NewRequestWithContext(c.Context(), http.MethodPost, node.url, strings.NewReader(body)))
	sigv4.Sign(r, []byte(body), c.key.ID, c.key.Secret, "eu-west-1", "sns", time.Now())
	return send(r)
}

func (c client) call(action string, parameters ...string) answer {
	c.Helper()
	a := c.try(action, parameters...)
	if a.status != http.StatusOK {
		c.Fatalf("%s: %s", action, a.xml)
	}
	return a
}

// refused expects an error whose code and message have a text.
func (c client) refused(want, action string, parameters ...string) {
	c.Helper()
	if a := c.try(action, parameters...); a.status == http.StatusOK || !strings.Contains(fmt.Sprint(a.status, " ", a.get("Code"), ": ", a.get("Message")), want) {
		c.Errorf("%s %.200q: got %d %.500s, want %s", action, parameters, a.status, a.xml, want)
	}
}

func (c client) equal(got, want any) {
	if c.Helper(); fmt.Sprint(got) != fmt.Sprint(want) {
		c.Errorf("got  %v\nwant %v", got, want)
	}
}

// topic makes a topic, and returns the parameter that names it.
func (c client) topic(suffix string, attributes ...string) string {
	c.Helper()
	return "TopicArn=" + c.call("CreateTopic", append(attributes, "Name="+unique(suffix), fmt.Sprint("@FifoTopic=", suffix != ""))...).get("TopicArn")
}

const ofSQS = "Version=2012-11-05"

func (c client) queue(suffix string) string {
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
func (c client) subscribe(topic, queue string, attributes ...string) string {
	c.Helper()
	return "SubscriptionArn=" + c.call("Subscribe", append(attributes, topic, "Protocol=sqs", "Endpoint="+arnOf(queue))...).get("SubscriptionArn")
}

// receive takes what a queue has, without waiting.
func (c client) receive(queue string, parameters ...string) answer {
	c.Helper()
	return c.call("ReceiveMessage", append(parameters, ofSQS, "QueueUrl="+queue, "MaxNumberOfMessages=10", "MessageAttributeName.1=All")...)
}

// bodies waits until it has received and deleted so many messages.
func (c client) bodies(queue string, count int) (all []string) {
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

func deliveries(protocol, result string) float64 {
	for _, family := range must(node.metrics.Gather()) {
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
