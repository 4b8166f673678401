//go:build ci

package simtest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// A node loses its power right after it has confirmed a publish to a topic of SNS, or while it works on
// one. Each confirmed message is in every subscribed queue, and in the FIFO queue once and in order.
func TestPublishThroughKills(t *testing.T) {
	first := longtest.Seed(t)
	until := time.Now().Add(longtest.Size(t, 0, 0, 2*time.Minute))
	for seed := first; !t.Failed() && (seed == first || time.Now().Before(until)); seed++ {
		if synctest.Test(t, func(t *testing.T) { publishThroughKills(t, seed) }); t.Failed() {
			t.Logf("again with FANFOLD_SEED=%d", seed)
		}
	}
}

// topicUser calls SNS and SQS by the Query protocol.
type topicUser struct {
	*testing.T
	*HTTPClient
}

// call repeats a request at the nodes in turn, until one confirms it. It returns that node and its answer.
func (u topicUser) call(node int32, query string) (int32, string) {
	var answer []byte
	var err error
	for range 100 {
		if answer, err = u.once(node, query); err == nil {
			return node, string(answer)
		}
		node = node%3 + 1
		wait.For(u.Context(), 200*time.Millisecond)
	}
	u.Errorf("%s: %v", query, err)
	return node, ""
}

func (u topicUser) once(node int32, query string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(u.Context(), 25*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, u.cluster.SQSURL(node), strings.NewReader(query))
	if err != nil {
		return nil, err
	}
	resp, err := u.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s", answer)
	}
	return answer, err
}

// work deletes what a queue has, until it has had the last message. It returns the bodies.
func (u topicUser) work(queue string, count int) (bodies []string) {
	fields := regexp.MustCompile(`<(Body|ReceiptHandle)>([^<]*)`)
	for polls := 0; len(slices.Compact(slices.Sorted(slices.Values(bodies)))) < count && polls < count+3; polls++ {
		_, answer := u.call(1, "Action=ReceiveMessage&MaxNumberOfMessages=10&WaitTimeSeconds=20&QueueUrl="+queue)
		for _, field := range fields.FindAllStringSubmatch(answer, -1) {
			if field[1] == "Body" {
				bodies = append(bodies, field[2])
			} else {
				u.call(1, "Action=DeleteMessage&QueueUrl="+queue+"&ReceiptHandle="+url.QueryEscape(field[2]))
			}
		}
	}
	return bodies
}

func publishThroughKills(t *testing.T, seed uint64) {
	c := New(Config{Seed: seed, Nodes: 3, SQS: true, Trace: NewTrace(io.Discard)})
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	heal := func() {
		must(c.Heal())
		must(c.AwaitHealthy(t.Context()))
	}
	defer func() { must(c.Close()) }()
	must(c.Start())
	heal()
	u := topicUser{t, c.NewHTTPClient(1)}
	defer u.Close()
	const sns, arn = "Version=2010-03-31&Action=", "&TopicArn=arn:aws:sns:us-east-1:000000000000:"
	u.call(1, sns+"CreateTopic&Name=t")
	u.call(2, sns+"CreateTopic&Name=t.fifo&Attributes.entry.1.key=FifoTopic&Attributes.entry.1.value=true")
	queues := [][2]string{{"a", "t"}, {"b", "t"}, {"c", "t.fifo"}, {"d.fifo", "t.fifo"}}
	for _, q := range queues {
		u.call(3, "Action=CreateQueue&QueueName="+strings.Replace(q[0], ".fifo", ".fifo&Attribute.1.Name=FifoQueue&Attribute.1.Value=true", 1))
		u.call(1, sns+"Subscribe"+arn+q[1]+"&Protocol=sqs&Endpoint=arn:aws:sqs:us-east-1:000000000000:"+q[0]+
			"&Attributes.entry.1.key=RawMessageDelivery&Attributes.entry.1.value=true")
	}
	var want []string
	publish := func(node int32, text string) int32 {
		u.call(node, sns+"Publish"+arn+"t.fifo&MessageGroupId=g&MessageDeduplicationId="+text+"&Message="+text)
		node, _ = u.call(node, sns+"Publish"+arn+"t&Message="+text)
		want = append(want, text)
		return node
	}
	rng := randOf(seed, "kills")
	victim := c.Node(publish(1+rng.Int32N(3), "1"))
	victim.Kill(crashfs.DropAll, true)
	heal()

	// Here the node dies in the middle of a publish, if possible while it has a job of the FIFO topic.
	own := queueapi.Name{VirtualHost: "fanfold.sns", Name: "t.fifo"}.Queue()
	victim = c.Node(1 + rng.Int32N(3))
	killed := make(chan struct{})
	go func() {
		defer close(killed)
		for range 200 {
			if counts, _ := victim.Queues().Count(t.Context(), queueapi.Itself("test"), own); counts.Locked > 0 {
				break
			}
			wait.For(t.Context(), 100*time.Microsecond)
		}
		victim.Kill(crashfs.DropAll, true)
	}()
	publish(victim.ID, "2")
	<-killed
	publish(1, "3")
	heal()
	for _, q := range queues {
		got := u.work(q[0], len(want))
		if !strings.HasSuffix(q[0], ".fifo") {
			got = slices.Compact(slices.Sorted(slices.Values(got)))
		}
		if !slices.Equal(got, want) {
			t.Errorf("queue %s has %v; confirmed were %v", q[0], got, want)
		}
	}
}

// A node that has not heard of a subscription confirms no message without it.
func TestPublishAtANodeThatLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{Seed: 1, Nodes: 3, SQS: true})
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		defer func() { must(c.Close()) }()
		must(c.Start())
		must(c.AwaitHealthy(t.Context()))
		u := topicUser{t, c.NewHTTPClient(1)}
		defer u.Close()
		const sns = "Version=2010-03-31&TopicArn=arn:aws:sns:us-east-1:000000000000:t&Action="
		u.call(3, sns+"CreateTopic&Name=t")
		u.call(3, sns+"Publish&Message=before")
		for _, other := range c.nodes[:2] {
			c.Net.Block(other.host, c.Node(3).host)
			c.Net.Block(c.Node(3).host, other.host)
		}
		u.call(1, sns+"Subscribe&Protocol=sqs&Endpoint=arn:aws:sqs:us-east-1:000000000000:q")
		if answer, err := u.once(3, sns+"Publish&Message=after"); err == nil {
			t.Errorf("a node that is cut off has confirmed a message: %s", answer)
		}
		must(c.Heal())
		must(c.AwaitHealthy(t.Context()))
	})
}
