//go:build processes && linux

package alarms

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// These set-ups are healthy, but resemble a fault of their consumers. No alert may fire, and a finding must begin
// its remedy with the harmless cause.
func TestUnusualConsumersAreSilent(t *testing.T) {
	for name, c := range map[string]struct {
		start  func(*stage)
		remedy string // begins the remedy of each finding; empty: there may be no finding
	}{
		"cron worker":        {cronWorker, "this is normal between the runs"},
		"batch job":          {batchJob, "this is normal between the runs"},
		"delay queues":       {delayQueues, ""},
		"spare workers":      {spareWorkers, ""},
		"rare commits":       {rareCommits, ""},
		"dropped topic":      {droppedTopic, ""},
		"latest of old data": {latestOfOldTopic, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, one, func(s *stage) {
				c.start(s)
				for end := time.Now().Add(22*time.Minute + longestWait); time.Now().Before(end) && !s.T.Failed(); {
					s.Pass(20 * time.Second)
					status, err := admin.CheckCluster(s.T.Context(), s.Client)
					s.Must(err)
					for _, f := range status.Findings {
						if f.Group != "" && (c.remedy == "" || !strings.HasPrefix(f.Fix, c.remedy)) {
							s.T.Errorf("at %s: %+v", time.Now().UTC().Format(time.TimeOnly), f)
						}
					}
				}
				for _, alert := range s.monitor.Fired() {
					s.T.Errorf("an alert has fired: %s", alert)
				}
			})
		})
	}
}

// cronWorker runs for a moment between two of the brokers' measurements.
func cronWorker(s *stage) {
	s.busyQueue()
	c := s.library("app")
	s.repeat(3*time.Minute, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		return c.Subscribe(ctx, jobs, succeed, client.Options{})
	})
}

func batchJob(s *stage) {
	s.traffic()
	stop := s.consume(jobs, func(context.Context) {})
	s.Pass(30 * time.Second)
	stop()
	s.repeat(10*time.Minute, func(ctx context.Context) error {
		defer s.consume(jobs, func(context.Context) {})()
		wait.For(ctx, 30*time.Second)
		return nil
	})
}

// delayQueues are RabbitMQ's usual way to delay a job. The time to live is that of the queue, or of each message.
func delayQueues(s *stage) {
	ctx := s.T.Context()
	conn, err := s.dialTLS(ctx, "tcp", s.anyNode(simtest.AMQPPort))
	s.Must(err)
	c := amqpwire.New(conn)
	s.T.Cleanup(func() { _ = c.Close() })
	s.Must(c.OpenAs(ctx, "app", password, 0))
	s.Must(c.Do(ctx,
		amqpwire.Declare(jobs, amqpwire.Durable, nil),
		amqpwire.Declare("by-queue", amqpwire.Durable, frame.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": jobs, "x-message-ttl": int32(600_000)}),
		amqpwire.Declare("by-message", amqpwire.Durable, frame.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": jobs}),
	))
	s.work(jobs, succeed)
	s.repeat(pace, func(context.Context) error {
		c.Publish("", "by-queue", &frame.Properties{}, []byte("job"))
		c.Publish("", "by-message", &frame.Properties{frame.Expiration: []byte("60000")}, []byte("job"))
		return nil
	})
	s.Pass(2 * time.Minute) // nothing shows the purpose of the second queue until a message has expired
	q, err := admin.DescribeQueue(ctx, s.Client, admin.Queue{Topic: "by-queue", Group: "by-queue"}, false)
	if s.Must(err); len(q.Findings) == 0 || !strings.Contains(q.Findings[0].What, "normal if it is a delay queue") {
		s.T.Errorf("the findings of the queue are %+v", q.Findings)
	}
}

func spareWorkers(s *stage) {
	s.busyQueue()
	for range 6 {
		s.work(jobs, succeed)
	}
}

func rareCommits(s *stage) {
	s.traffic()
	s.consume(jobs, func(context.Context) {}, kgo.AutoCommitInterval(10*time.Minute))
}

// droppedTopic is a group whose new release no longer reads one of its topics.
func droppedTopic(s *stage) {
	s.traffic()
	s.CreateTopic("old", 1)
	s.publish("old", pace)
	old := s.connect("app", kgo.ConsumerGroup(jobs), kgo.ConsumeTopics(jobs, "old"))
	s.Must(old.PollFetches(s.T.Context()).Err())
	s.Pass(10 * time.Second)
	s.Must(old.PollFetches(s.T.Context()).Err())
	s.Must(old.CommitUncommittedOffsets(s.T.Context()))
	old.Close()
	s.consume(jobs, func(context.Context) {})
}

// latestOfOldTopic skips the records of a partition that gets no more, and so never commits there.
func latestOfOldTopic(s *stage) {
	s.CreateTopic(jobs, 2)
	c := s.connect("app", kgo.RecordPartitioner(kgo.ManualPartitioner()))
	s.Must(c.ProduceSync(s.T.Context(), &kgo.Record{Topic: jobs, Partition: 1}).FirstErr())
	s.consume(jobs, func(context.Context) {}, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	s.repeat(pace, func(ctx context.Context) error { return c.ProduceSync(ctx, &kgo.Record{Topic: jobs}).FirstErr() })
}
