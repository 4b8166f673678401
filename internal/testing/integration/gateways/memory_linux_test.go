//go:build processes && !race

// The race detector multiplies the memory of a process.

package gateways_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/wait"
)

const capMiB = 512

// capped is a node in a process that is killed when it passes capMiB, as in a container.
type capped struct {
	t                     *testing.T
	pid                   int
	web, aws, amqp, kafka string
}

func startCapped(t *testing.T) capped {
	p, err := proctest.Start(proctest.Options{Args: []string{t.TempDir()}, Drop: "GO", Limit: 10 * time.Minute})
	must(t, err)
	var watcher sync.WaitGroup
	t.Cleanup(watcher.Wait)
	watcher.Go(func() {
		defer p.Kill()
		peakKiB := 0
		for running := true; running; {
			running = wait.For(t.Context(), 20*time.Millisecond)
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID())) // without it, Sscan fails
			_, peak, _ := strings.Cut(string(status), "VmHWM:")
			if _, err := fmt.Sscan(peak, &peakKiB); err != nil || peakKiB>>10 >= capMiB {
				t.Errorf("the node ends with %d MiB: %v\n%s", peakKiB>>10, err, p.Stderr())
				return
			}
		}
		t.Logf("the node's peak is %d MiB", peakKiB>>10)
	})
	must(t, p.Await(t.Context(), func(out string) bool { return strings.HasSuffix(out, "\n") }))
	n := capped{t: t, pid: p.PID()}
	must(t, errOf(fmt.Sscan(p.Stdout(), &n.web, &n.aws, &n.amqp, &n.kafka)))
	return n
}

// post repeats a request while the node has no room for it, and checks its status.
func (n capped) post(address, body, status string) {
	answer := roundTrip(n.t.Context(), http.MethodPost, "http://"+address, body, func(*http.Request) {})
	if strings.Contains(answer, "gateways.max.bytes") && wait.For(n.t.Context(), 300*time.Millisecond) {
		n.post(address, body, status)
	} else if !strings.HasPrefix(answer, status) {
		n.t.Errorf("%s %.60s: %.300s", address, body, answer)
	}
}

func (n capped) channel() *amqp.Channel {
	ch, _ := openChannel(n.t, "amqp://guest:guest@"+n.amqp)
	must(n.t, ch.Confirm(false))
	return ch
}

func (n capped) publish(ch *amqp.Channel, exchange, key string, m amqp.Publishing, confirmed bool) {
	confirm, err := ch.PublishWithDeferredConfirmWithContext(n.t.Context(), exchange, key, false, false, m)
	if err != nil || confirm.Wait() != confirmed {
		n.t.Errorf("a message to %q %q: %v; want confirmed: %v", exchange, key, err, confirmed)
	}
}

// The following methods set something up, and return the clients that load it.

func (n capped) wideFanOut() []func() {
	ch := n.channel()
	for i := range 200 {
		name := fmt.Sprint("wide", i)
		must(n.t, errOf(ch.QueueDeclare(name, true, false, false, false, nil)))
		must(n.t, ch.QueueBind(name, "", "amq.fanout", false, nil))
	}
	return []func(){func() { n.publish(ch, "amq.fanout", "", amqp.Publishing{Body: make([]byte, 4<<20)}, true) }}
}

func (n capped) snsPublishers(topic string, queues int, attributes, message string) []func() {
	sns := "Version=2010-03-31&TopicArn=arn:aws:sns:us-east-1:000000000000:" + topic
	n.post(n.aws, sns+"&Action=CreateTopic&Name="+topic, "200")
	for i := range queues {
		name := fmt.Sprint(topic, i)
		n.post(n.aws, "Action=CreateQueue&QueueName="+name, "200")
		n.post(n.aws, sns+"&Action=Subscribe&Protocol=sqs&Endpoint=arn:aws:sqs:us-east-1:000000000000:"+name+attributes, "200")
	}
	publish := sns + "&Action=Publish&Message=" + url.QueryEscape(message)
	return slices.Repeat([]func(){func() { n.post(n.aws, publish, "200") }}, 40)
}

func (n capped) dottedKeys() []func() {
	var keys []string
	for i := range 800 {
		keys = append(keys, fmt.Sprintf(`"%d%s":1`, i, strings.Repeat(".a", 149)))
	}
	const filter = `&Attributes.entry.1.key=FilterPolicyScope&Attributes.entry.1.value=MessageBody` +
		`&Attributes.entry.2.key=FilterPolicy&Attributes.entry.2.value={"1":{"a":[1]}}`
	return n.snsPublishers("dotted", 1, filter, "{"+strings.Join(keys, ",")+"}")
}

func (n capped) emptyMessages() []func() {
	body := `{"messages":[` + strings.Repeat("{},", 1_390_000) + "{}]}"
	return slices.Repeat([]func(){func() { n.post(n.web+"/v1/topics/plain/batch", body, "400") }}, 20)
}

func (n capped) unfinishedMessages() (clients []func()) {
	properties := frame.Properties{frame.Headers: frame.Table{"large": strings.Repeat("h", 120_000)}.Append(nil)}
	for range 8 {
		nc, err := new(net.Dialer).DialContext(n.t.Context(), "tcp", n.amqp)
		must(n.t, err)
		c := amqpwire.New(nc)
		n.t.Cleanup(func() { _ = c.Close() })
		must(n.t, c.Open(n.t.Context(), 0))
		clients = append(clients, func() {
			var b []byte
			for id := uint16(2); id < 2002 && err == nil; id++ {
				b = frame.Begin(b[:0], id, frame.ChannelOpen).Short("").End()
				b = frame.Begin(b, id, frame.BasicPublish).Uint16(0).Short("").Short("plain").Bits().End()
				b = frame.AppendContent(b, id, &properties, []byte{0}, amqpwire.FrameMax)
				_, err = c.Write(b[:len(b)-frame.Overhead-1]) // without the body
			}
			if _, err := c.Await(n.t.Context()); !strings.Contains(err.Error(), "gateways.max.bytes") {
				n.t.Errorf("a connection with unfinished messages ends with: %v", err)
			}
		})
	}
	return clients
}

func (n capped) longKeys() []func() {
	ch := n.channel()
	must(n.t, ch.QueueBind("plain", strings.Repeat("#.", 120)+"z", "amq.topic", false, nil))
	return []func(){func() {
		n.publish(ch, "amq.topic", "", amqp.Publishing{Headers: amqp.Table{"CC": slices.Repeat([]any{strings.Repeat("a.", 127)}, 460)}}, true)
		n.publish(ch, "amq.topic", "", amqp.Publishing{Headers: amqp.Table{"CC": []any{strings.Repeat("a.", 60_000)}}}, false)
	}}
}

func TestCostlyRequestsStayUnderAMemoryCap(t *testing.T) {
	n := startCapped(t)
	plain := n.channel()
	must(t, errOf(plain.QueueDeclare("plain", true, false, false, false, nil)))
	jobs, err := plain.Consume("plain", "", false, false, false, false, nil)
	must(t, err)
	n.loadBesidePlain(plain, jobs, slices.Concat(n.wideFanOut(), n.snsPublishers("large", 30, "", strings.Repeat("x", 250_000)),
		n.dottedKeys(), n.emptyMessages(), n.unfinishedMessages(), n.longKeys()))
}

// loadBesidePlain runs clients, and meanwhile passes jobs through the queue plain.
func (n capped) loadBesidePlain(plain *amqp.Channel, jobs <-chan amqp.Delivery, clients []func()) {
	t := n.t
	var load sync.WaitGroup
	defer load.Wait()
	for _, client := range clients {
		load.Go(client)
	}
	loaded, done := context.WithCancel(t.Context())
	go func() {
		load.Wait()
		done()
	}()
	rounds, slowest := 0, time.Duration(0)
	for ; !t.Failed() && wait.For(loaded, 20*time.Millisecond); rounds++ {
		began := time.Now()
		n.publish(plain, "", "plain", amqp.Publishing{Body: []byte("job")}, true)
		n.post(n.web+"/v1/topics/plain/messages", "job", "200")
		n.post(n.aws+"/000000000000/plain", "Action=SendMessage&MessageBody=job", "200")
		for range 3 {
			must(t, next(t, jobs).Ack(false))
		}
		slowest = max(slowest, time.Since(began))
	}
	t.Logf("the plain queue has done %d rounds of three jobs, the slowest in %v", rounds, slowest)
	if rounds < 3 {
		t.Error("the plain queue has stood still")
	}
}
