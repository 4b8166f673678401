//go:build processes && linux

package alarms

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

// pace is the pause between the messages of a publisher.
const pace = 3 * time.Second

// ordinaryClients start one kind of client each. name is for its topic and its group, and done counts its finished work.
var ordinaryClients = map[string]func(s *stage, name string, done *atomic.Int64){
	"kafka-queue":    kafkaQueue,
	"http-queue":     httpQueue,
	"sqs-queue":      sqsQueue,
	"amqp-queue":     amqpQueue,
	"classic-group":  consumerGroup(),
	"consumer-group": consumerGroup(kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer()),
	"assigned":       assignedReader,
	"transactions":   transactions,
	"schedule":       schedule,
	"push":           push,
	"mirror":         mirrored,
	"backup":         backups,
}

// library returns a client of the Go library.
func (s *stage) library(user string) *client.Client {
	s.T.Helper()
	login := admin.Security{User: user, Password: password, Mechanism: "SCRAM-SHA-256"}
	c, err := client.New(client.Config{Brokers: s.Addresses(), Logger: slog.New(slog.DiscardHandler), Options: append(login.Options(), kgo.Dialer(s.dialTLS))})
	s.Must(err)
	s.T.Cleanup(func() { _ = c.Close() }) // the cluster may be down
	return c
}

func (s *stage) createQueue(name string, options client.QueueOptions) {
	s.T.Helper()
	s.Must(s.library("app").CreateQueue(s.T.Context(), name, options))
}

// publish sends a message after each pause.
func (s *stage) publish(topic string, pause time.Duration) (stop func()) {
	c := s.connect("app", kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	return s.repeat(pause, func(ctx context.Context) error {
		return c.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("job")}).FirstErr()
	})
}

// work runs a worker of the Go library, which handles one job at a time.
func (s *stage) work(queue string, handler client.Handler) (stop func()) {
	c := s.library("app")
	return s.background(func(ctx context.Context) {
		if err := c.Subscribe(ctx, queue, handler, client.Options{Concurrency: 1}); err != nil && ctx.Err() == nil {
			s.T.Errorf("the worker of %s: %v", queue, err)
		}
	})
}

func count(done *atomic.Int64) client.Handler {
	return func(context.Context, *client.Message) error {
		done.Add(1)
		return nil
	}
}

func kafkaQueue(s *stage, name string, done *atomic.Int64) {
	s.createQueue(name, client.QueueOptions{Partitions: 3})
	s.work(name, count(done))
	s.publish(name, pace)
}

// anyNode chooses a node for a request or a connection, as a load balancer without health checks does.
func (s *stage) anyNode(port int) string { return s.address(1+rand.Int32N(s.Nodes), port) }

// post sends a request with the credentials that sign adds, and decodes the response into answer.
func (s *stage) post(ctx context.Context, port int, path, body string, answer any, sign func(*http.Request)) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+s.anyNode(port)+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	sign(req)
	transport := s.web
	if s.leaksConnections.Load() {
		transport = s.web.Clone()
		context.AfterFunc(ctx, transport.CloseIdleConnections)
	}
	resp, err := transport.RoundTrip(req)
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err // without the port, so that repeat logs the error once
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", path, resp.Status, text)
	}
	return json.Unmarshal(text, answer)
}

func httpQueue(s *stage, name string, done *atomic.Int64) {
	call := func(ctx context.Context, path, body string) (answer httpwire.Answer, _ error) {
		err := s.post(ctx, simtest.HTTPPort, path, body, &answer, func(r *http.Request) { r.SetBasicAuth("app", password) })
		return answer, err
	}
	s.createQueue(name, client.QueueOptions{})
	s.repeat(pace, func(ctx context.Context) error {
		_, err := call(ctx, "/v1/topics/"+name+"/messages", "job")
		return err
	})
	s.repeat(100*time.Millisecond, func(ctx context.Context) error {
		taken, err := call(ctx, "/v1/queues/"+name+"/take?wait=20s", "")
		for _, job := range taken.Messages {
			if _, err = call(ctx, "/v1/queues/"+name+"/ack", fmt.Sprintf(`{"receipts":[%q]}`, job.Receipt)); err == nil {
				done.Add(1)
			}
		}
		return err
	})
}

func sqsQueue(s *stage, name string, done *atomic.Int64) {
	key, err := admin.CreateAccessKey(s.T.Context(), s.Client, "app")
	s.Must(err)
	s.Pass(time.Second) // all nodes learn of the key
	call := func(ctx context.Context, action, members string) (answer httpwire.SQSAnswer, _ error) {
		body := "{" + members + "}"
		err := s.post(ctx, simtest.SQSPort, "/", body, &answer, func(r *http.Request) {
			r.Header.Set("Content-Type", "application/x-amz-json-1.0")
			r.Header.Set("X-Amz-Target", "AmazonSQS."+action)
			sigv4.Sign(r, []byte(body), key.ID, key.Secret, "us-east-1", "sqs", time.Now())
		})
		return answer, err
	}
	_, err = call(s.T.Context(), "CreateQueue", fmt.Sprintf(`"QueueName":%q`, name))
	s.Must(err)
	queue := `"QueueUrl":"https://localhost/000000000000/` + name + `",`
	s.repeat(pace, func(ctx context.Context) error {
		_, err := call(ctx, "SendMessage", queue+`"MessageBody":"job"`)
		return err
	})
	s.repeat(100*time.Millisecond, func(ctx context.Context) error {
		received, err := call(ctx, "ReceiveMessage", queue+`"WaitTimeSeconds":20`)
		for _, m := range received.Messages {
			if _, err = call(ctx, "DeleteMessage", fmt.Sprintf(`%s"ReceiptHandle":%q`, queue, m.ReceiptHandle)); err == nil {
				done.Add(1)
			}
		}
		return err
	})
}

// amqpQueue publishes and consumes over one connection, and opens another when that ends.
func amqpQueue(s *stage, name string, done *atomic.Int64) {
	s.repeat(time.Second, func(ctx context.Context) error {
		conn, err := s.dialTLS(ctx, "tcp", s.anyNode(simtest.AMQPPort))
		if err != nil {
			return err
		}
		c := amqpwire.New(conn)
		defer c.Close()
		if err := c.OpenAs(ctx, "app", password, 0); err != nil {
			return err
		}
		if err := c.Do(ctx, amqpwire.Declare(name, amqpwire.Durable, nil), amqpwire.Prefetch(1), amqpwire.Consume(name, false)); err != nil {
			return err
		}
		for ctx.Err() == nil {
			waiting, cancel := context.WithTimeout(ctx, pace)
			reply, err := c.Await(waiting, frame.BasicDeliver)
			cancel()
			switch {
			case errors.Is(err, context.DeadlineExceeded):
				c.Publish("", name, &frame.Properties{}, []byte("job"))
			case err != nil:
				return err
			default:
				tag, _ := reply.Delivery()
				c.Send(amqpwire.Ack(tag))
				done.Add(1)
			}
		}
		return nil
	})
}

// consume runs a member of a consumer group, which commits automatically.
func (s *stage) consume(name string, handle func(context.Context), opts ...kgo.Opt) (stop func()) {
	c := s.connect("app", append(opts, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name))...)
	stopPolling := s.background(func(ctx context.Context) {
		for ctx.Err() == nil {
			c.PollRecords(ctx, 1).EachRecord(func(*kgo.Record) { handle(ctx) })
		}
	})
	return func() {
		stopPolling()
		c.Close()
	}
}

func consumerGroup(opts ...kgo.Opt) func(*stage, string, *atomic.Int64) {
	return func(s *stage, name string, done *atomic.Int64) {
		s.CreateTopic(name, 3)
		s.consume(name, func(context.Context) { done.Add(1) }, opts...)
		s.publish(name, pace)
	}
}

// assignedReader joins no group, and commits only at checkpoints, as Flink does.
func assignedReader(s *stage, name string, done *atomic.Int64) {
	s.CreateTopic(name, 1)
	c := s.connect("app", kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{name: {0: kgo.NewOffset().AtStart()}}))
	var next atomic.Int64
	s.background(func(ctx context.Context) {
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { next.Store(r.Offset + 1) })
		}
	})
	const checkpoints = 90 * time.Second
	s.repeat(checkpoints, func(ctx context.Context) error {
		var offsets kadm.Offsets
		offsets.AddOffset(name, 0, next.Load(), -1)
		err := c.Admin.CommitAllOffsets(ctx, name, offsets)
		if err == nil {
			done.Store(next.Load())
		}
		return err
	})
	s.publish(name, pace)
	s.Pass(2 * checkpoints) // until the second one, the brokers cannot tell this reader from an operator who has reset the group
}

// transactions copies a topic, and commits the copies together with its offsets.
func transactions(s *stage, name string, done *atomic.Int64) {
	s.CreateTopic(name, 1)
	s.CreateTopic(name+"-copy", 1)
	login := admin.Security{User: "app", Password: password, Mechanism: "SCRAM-SHA-256"}
	session, err := kgo.NewGroupTransactSession(append(login.Options(), kgo.SeedBrokers(s.Addresses()...), kgo.Dialer(s.dialTLS),
		kgo.TransactionalID(name), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	s.Must(err)
	s.T.Cleanup(session.Close)
	s.repeat(time.Second, func(ctx context.Context) error {
		records := session.PollFetches(ctx).Records()
		if len(records) == 0 {
			return nil
		}
		if err := session.Begin(); err != nil {
			return err
		}
		for _, r := range records {
			session.Produce(ctx, &kgo.Record{Topic: name + "-copy", Value: r.Value}, nil)
		}
		committed, err := session.End(ctx, kgo.TryCommit)
		if committed {
			done.Add(1)
		}
		return err
	})
	s.publish(name, pace)
}

func schedule(s *stage, name string, done *atomic.Int64) {
	s.createQueue(name, client.QueueOptions{})
	s.work(name, count(done))
	_, err := s.library("app").Schedules().Create(s.T.Context(), client.Schedule{Name: name, Topic: name, Every: 20 * time.Second})
	s.Must(err)
}

// pushTo creates a queue that posts its jobs to an endpoint.
func (s *stage) pushTo(name string, endpoint http.HandlerFunc) {
	listener, err := s.EndpointHost().Listen(80)
	s.Must(err)
	server := &http.Server{Handler: endpoint, ReadHeaderTimeout: time.Minute}
	s.background(func(ctx context.Context) {
		context.AfterFunc(ctx, func() { _ = server.Close() })
		_ = server.Serve(listener) // it ends with ErrServerClosed
	})
	s.createQueue(name, client.QueueOptions{PushURL: "http://" + listener.Addr().String() + "/jobs"})
}

func push(s *stage, name string, done *atomic.Int64) {
	s.pushTo(name, func(http.ResponseWriter, *http.Request) { done.Add(1) })
	s.publish(name, pace)
}

// startSource starts another cluster, with a topic that keeps getting records.
func (s *stage) startSource(topic string) *simrig.Rig {
	source := simrig.Start(s.T, nil, simtest.Config{Nodes: 1, Static: map[string]string{"log.roll.ms": "", "log.cleaner.backoff.ms": ""}})
	source.CreateTopic(topic, 1)
	s.repeat(pace, func(ctx context.Context) error {
		return source.Client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("record")}).FirstErr()
	})
	return source
}

// mirror does what `fanfold mirror run` does.
func (s *stage) mirror(source *simrig.Rig) (stop func()) {
	m, err := mirror.New(s.T.Context(), mirror.Config{
		Source: source.Connect(mirror.ClientOptions()...), Target: s.connect("admin", mirror.ClientOptions()...), From: source.Addresses(),
	})
	s.Must(err)
	return s.background(func(ctx context.Context) {
		if err := m.Run(ctx); err != nil && ctx.Err() == nil {
			s.T.Errorf("the mirror: %v", err)
		}
	})
}

func mirrored(s *stage, name string, done *atomic.Int64) {
	s.mirror(s.startSource(name))
	s.repeat(time.Minute, func(ctx context.Context) error {
		ends, err := s.Client.Admin.ListEndOffsets(ctx, name)
		if err := errors.Join(err, ends.Error()); err != nil {
			return err
		}
		done.Store(ends[name][0].Offset)
		return nil
	})
}

func backups(s *stage, _ string, done *atomic.Int64) {
	c := s.connect("admin")
	store := storetest.New()
	s.repeat(2*time.Minute, func(ctx context.Context) error {
		_, err := backup.Create(ctx, c, store, backup.CreateOptions{}, &backup.Progress{Note: s.T.Logf})
		if err == nil {
			done.Add(1)
		}
		return err
	})
}
