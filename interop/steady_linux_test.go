package interop

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	library "github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// steadyLanes is the number of lanes of each client. A lane is a partition of the client's topic, or a queue with
	// one partition.
	steadyLanes = 3
	// steadyInterval is the time between two numbers in a lane.
	steadyInterval = 250 * time.Millisecond
)

// steadyTopics are those of the Kafka clients. The other clients declare their queues themselves.
var steadyTopics = []string{"java", "java-tx", "librdkafka", "librdkafka-tx"}

// steadyClient publishes rising numbers in each of its lanes, and consumes them. It sets only its addresses and
// credentials, and what transactions require. It reports each event in a line:
//
//	confirmed|aborted|received LANE NUMBER UNIX_MILLISECONDS
type steadyClient struct {
	name   string
	atomic bool          // each number is one transaction over all lanes
	output func() string // returns all lines so far

	parsed int // bytes of the output
	events map[steadyFlow][]steadyEvent
}

// steadyFlow identifies the events of one kind in one lane.
type steadyFlow struct {
	verb string
	lane int
}

type steadyEvent struct {
	number int
	at     time.Time
}

// update parses the new lines of the output.
func (s *steadyClient) update(t *testing.T) {
	t.Helper()
	if s.events == nil {
		s.events = map[steadyFlow][]steadyEvent{}
	}
	text := s.output()[s.parsed:]
	for line := range strings.Lines(text[:strings.LastIndexByte(text, '\n')+1]) {
		var flow steadyFlow
		var number int
		var millis int64
		if _, err := fmt.Sscan(line, &flow.verb, &flow.lane, &number, &millis); err != nil {
			t.Fatalf("%s printed %q: %v", s.name, line, err)
		}
		s.events[flow] = append(s.events[flow], steadyEvent{number, time.UnixMilli(millis)})
		s.parsed += len(line)
	}
}

// progressFlows returns the flows that must not pause.
func progressFlows() (flows []steadyFlow) {
	for lane := range steadyLanes {
		flows = append(flows, steadyFlow{"confirmed", lane}, steadyFlow{"received", lane})
	}
	return flows
}

// progressedSince returns an error unless every flow has had an event after a time.
func (s *steadyClient) progressedSince(since time.Time) error {
	for _, flow := range progressFlows() {
		if events := s.events[flow]; len(events) == 0 || !events[len(events)-1].at.After(since) {
			return fmt.Errorf("%s has %s nothing in lane %d since %s", s.name, flow.verb, flow.lane, since.Format(time.TimeOnly))
		}
	}
	return nil
}

// longestPause returns the longest time between two events of one flow, among the pauses that ended after a time.
func (s *steadyClient) longestPause(since time.Time) (longest time.Duration, where string) {
	for _, flow := range progressFlows() {
		events := s.events[flow]
		for i := len(events) - 1; i > 0 && events[i].at.After(since); i-- {
			if pause := events[i].at.Sub(events[i-1].at); pause > longest {
				longest = pause
				where = fmt.Sprintf("%s nothing in lane %d after %s", flow.verb, flow.lane, events[i-1].at.Format("15:04:05.0"))
			}
		}
	}
	return longest, where
}

// checkDelivery returns an error if an aborted number was received, or if a number is missing that was due between
// two times. A number is due once it is confirmed, or once another lane has received a part of its transaction.
func (s *steadyClient) checkDelivery(from, to time.Time) error {
	for lane := range steadyLanes {
		received := map[int]bool{}
		for _, e := range s.events[steadyFlow{"received", lane}] {
			received[e.number] = true
		}
		for _, e := range s.events[steadyFlow{"aborted", lane}] {
			if received[e.number] {
				return fmt.Errorf("%s has received the aborted number %d in lane %d", s.name, e.number, lane)
			}
		}
		for _, flow := range progressFlows() {
			if !s.atomic && flow != (steadyFlow{"confirmed", lane}) {
				continue
			}
			for _, e := range s.events[flow] {
				if e.at.After(from) && e.at.Before(to) && !received[e.number] {
					return fmt.Errorf("%s has %s number %d in lane %d, but has not received it in lane %d", s.name, flow.verb, e.number, flow.lane, lane)
				}
			}
		}
	}
	return nil
}

// startSteadyClients starts one client of each kind. They end with the test.
func startSteadyClients(t *testing.T, c *securedNodes) []*steadyClient {
	brokers := strings.Join(c.addresses("", kafkaPort), ",")
	lanes := strconv.Itoa(steadyLanes)
	env := strings.Fields(c.mustRun(t, "user", "key", "create", "admin"))
	env = append(env, "PASSWORD="+c.password, "PYTHONPATH="+abs(t, "../sdk/python/src"), "PYTHONDONTWRITEBYTECODE=1", "AWS_EC2_METADATA_DISABLED=true")
	launch := func(name string, argv ...string) func() string {
		p := startLogged(t, name, proctest.Options{Program: argv[0], Args: argv[1:], Env: env, Drop: "AWS_"})
		return func() string {
			if !p.Running() {
				t.Fatalf("the client %s has ended", name)
			}
			return p.Stdout()
		}
	}
	python := func(kind, name, addresses string) func() string {
		return launch(name, named(t, "librdkafka").argv[0], abs(t, "clients/python/steady.py"), kind, name, lanes, addresses, c.authority)
	}
	java := func(topic string, transactions bool) func() string {
		return launch(topic, append(named(t, "java").argv, "steady", "--brokers", brokers,
			"--topic", topic, "--partitions", lanes, "--transactions", strconv.FormatBool(transactions),
			"--set", "security.protocol=SASL_SSL", "--set", "sasl.mechanism=SCRAM-SHA-512",
			"--set", "ssl.truststore.type=PEM", "--set", "ssl.truststore.location="+c.authority,
			"--set", `sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="`+c.password+`";`)...)
	}
	c.mustRun(t, append([]string{"topic", "create", "--partitions", lanes}, steadyTopics...)...)
	return []*steadyClient{
		{name: "Java", output: java("java", false)},
		{name: "Java, transactions", output: java("java-tx", true), atomic: true},
		{name: "librdkafka", output: python("kafka", "librdkafka", brokers)},
		{name: "librdkafka, transactions", output: python("transactions", "librdkafka-tx", brokers), atomic: true},
		{name: "Go library", output: inEachLane(t, c.useGoLibrary)},
		{name: "Python library (HTTP)", output: python("http", "http", strings.Join(c.addresses("https://", httpPort), ","))},
		{name: "boto3 (SQS)", output: python("sqs", "sqs", c.balanceSQS(t))},
		{name: "amqp091-go (AMQP)", output: inEachLane(t, c.useAMQP)},
	}
}

// reportEvent is how a client within the test's process reports an event of its lane.
type reportEvent func(verb, number string)

// inEachLane runs a client within the test's process until the test ends, and returns the client's output.
func inEachLane(t *testing.T, use func(ctx context.Context, lane int, report reportEvent) error) (output func() string) {
	var mu sync.Mutex
	var lines strings.Builder
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for lane := range steadyLanes {
		running.Go(func() {
			err := use(t.Context(), lane, func(verb, number string) {
				mu.Lock()
				defer mu.Unlock()
				fmt.Fprintln(&lines, verb, lane, number, time.Now().UnixMilli())
			})
			if t.Context().Err() == nil {
				t.Errorf("a client has ended in lane %d: %v", lane, err)
			}
		})
	}
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		return lines.String()
	}
}

func (c *securedNodes) useGoLibrary(ctx context.Context, lane int, report reportEvent) error {
	cl, err := library.New(library.Config{Brokers: c.addresses("", kafkaPort), TLS: c.tls, User: "admin", Password: c.password})
	if err != nil {
		return err
	}
	defer cl.Close()
	queue := fmt.Sprint("go-", lane)
	if err := cl.CreateQueue(ctx, queue, library.QueueOptions{}); err != nil {
		return err
	}
	var publishing sync.WaitGroup
	defer publishing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	publishing.Go(func() {
		for i := 0; wait.For(ctx, steadyInterval); i++ {
			if number := strconv.Itoa(i); cl.Publish(ctx, library.Message{Topic: queue, Value: []byte(number)}) == nil {
				report("confirmed", number)
			}
		}
	})
	return cl.Subscribe(ctx, queue, func(_ context.Context, m *library.Message) error {
		report("received", string(m.Value))
		return nil
	}, library.Options{})
}

func (c *securedNodes) useAMQP(ctx context.Context, lane int, report reportEvent) error {
	queue := fmt.Sprint("amqp-", lane)
	var publishing sync.WaitGroup
	defer publishing.Wait()
	published := 0
	publishing.Go(func() {
		c.stayConnected(ctx, queue, func(ch *amqp.Channel) error {
			if err := ch.Confirm(false); err != nil {
				return err
			}
			for wait.For(ctx, steadyInterval) {
				published++
				number := strconv.Itoa(published)
				confirmation, err := ch.PublishWithDeferredConfirm("", queue, false, false, amqp.Publishing{Body: []byte(number), DeliveryMode: amqp.Persistent})
				if err != nil {
					return err
				}
				if confirmation.Wait() {
					report("confirmed", number)
				}
			}
			return nil
		})
	})
	c.stayConnected(ctx, queue, func(ch *amqp.Channel) error {
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		for d := range deliveries {
			report("received", string(d.Body))
			if err := d.Ack(false); err != nil {
				return err
			}
		}
		return nil
	})
	return ctx.Err()
}

// stayConnected declares a queue and calls use, and does so again at a random node after every failure.
// amqp091-go leaves that to the application.
func (c *securedNodes) stayConnected(ctx context.Context, queue string, use func(*amqp.Channel) error) {
	urls := c.addresses("amqps://admin:"+c.password+"@", amqpPort)
	connect := func(url string) error {
		conn, err := amqp.DialTLS(url, c.tls.Clone())
		if err != nil {
			return err
		}
		hangUp := func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) }
		defer hangUp()
		stop := context.AfterFunc(ctx, hangUp)
		defer stop()
		ch, err := conn.Channel()
		if err != nil {
			return err
		}
		if _, err := ch.QueueDeclare(queue, true, false, false, false, nil); err != nil {
			return err
		}
		return use(ch)
	}
	for wait.For(ctx, steadyInterval) {
		_ = connect(urls[rand.IntN(len(urls))]) // a failure that lasts shows as a pause
	}
}

// balanceSQS starts a load balancer, and returns its URL. It checks /readyz each second, and sends each request to the
// next node that was ready. It does not retry or cancel requests.
func (c *securedNodes) balanceSQS(t *testing.T) string {
	targets := c.addresses("", sqsPort)
	ready := make([]atomic.Bool, len(targets))
	var checking sync.WaitGroup
	for i := range targets {
		checking.Go(func() {
			for ok := true; ok; ok = wait.For(t.Context(), time.Second) {
				ready[i].Store(c.readiness(int32(i+1)) == http.StatusOK)
			}
		})
	}
	var turn atomic.Int64
	choose := func(r *httputil.ProxyRequest) {
		var i int
		for range targets {
			if i = int(turn.Add(1)) % len(targets); ready[i].Load() {
				break
			}
		}
		r.SetURL(&url.URL{Scheme: "https", Host: targets[i]})
		r.Out.Host = r.In.Host // the signature covers it
	}
	refuse := func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: choose, Transport: c.transport, ErrorHandler: refuse})
	t.Cleanup(balancer.Close)
	t.Cleanup(checking.Wait)
	return balancer.URL
}

// TestSteadyChecks shows that the checks of TestPartlyBrokenNode can fail.
func TestSteadyChecks(t *testing.T) {
	parse := func(atomic bool, lines string) *steadyClient {
		s := &steadyClient{atomic: atomic, output: func() string { return lines }}
		s.update(t)
		return s
	}
	from, to := time.UnixMilli(0), time.UnixMilli(60_000)
	for name, s := range map[string]*steadyClient{
		"a lost number":           parse(false, "confirmed 1 7 10\nreceived 0 7 20\n"),
		"an aborted number":       parse(false, "aborted 1 7 10\nreceived 1 7 20\n"),
		"a part of a transaction": parse(true, "received 0 7 10\nreceived 1 7 10\n"),
	} {
		if s.checkDelivery(from, to) == nil {
			t.Errorf("%s is not noticed", name)
		}
	}
	s := parse(false, "received 2 1 1000\nreceived 0 1 9000\nreceived 2 2 17000\nreceived 2 3 17250\n")
	if pause, _ := s.longestPause(time.UnixMilli(2000)); pause != 16*time.Second {
		t.Errorf("the longest pause is %v, want 16s", pause)
	}
}
