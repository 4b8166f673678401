//go:build ci

package amqp_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func (c *client) declareStream(name string, more rabbit.Table) error {
	arguments := rabbit.Table{"x-queue-type": "stream"}
	maps.Copy(arguments, more)
	return errOf(c.channel().QueueDeclare(name, true, false, false, false, arguments))
}

// readStream consumes q on a new channel.
func (c *client) readStream(arguments rabbit.Table) (<-chan rabbit.Delivery, error) {
	own := c.channel()
	own.ok(own.Qos(1, 0, false))
	return own.Consume("q", "", false, false, false, false, arguments)
}

func (c *client) readFrom(offset any) <-chan rabbit.Delivery {
	c.t.Helper()
	deliveries, err := c.readStream(rabbit.Table{"x-stream-offset": offset})
	c.ok(err)
	return deliveries
}

// reads checks the next messages, each as its body and its offset.
func (c *client) reads(deliveries <-chan rabbit.Delivery, words string) {
	c.t.Helper()
	for want := range strings.FieldsSeq(words) {
		d := next(c.t, deliveries)
		if got := fmt.Sprint(string(d.Body), d.Headers["x-stream-offset"]); got != want {
			c.t.Fatalf("got %s, want %s of %s", got, want, words)
		}
		c.ok(d.Ack(false))
	}
}

func TestAStreamIsReadFromAnyPositionAtAnyNode(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.ok(c.declareStream("q", nil))
		c.ok(c.QueueBind("q", "", "amq.fanout", false, nil))
		readers := map[<-chan rabbit.Delivery]string{c.readFrom("last"): "A0 B1 C2 D3"}
		c.send("A")
		s.pass(10 * time.Second)
		c.send("B C")
		c.ready(3)
		for from, want := range map[any]string{
			"first": "A0 B1 C2 D3", "last": "C2 D3", "next": "D3", nil: "D3", 1: "B1 C2 D3", 99: "D3", "5s": "B1 C2 D3",
			time.Now().Add(-5 * time.Second): "B1 C2 D3",
		} {
			readers[s.at(len(readers)%3+1).readFrom(from)] = want
		}
		filtered, err := c.readStream(rabbit.Table{"x-stream-offset": 0, "x-stream-filter": []any{"red"}})
		c.ok(err)
		readers[filtered] = "D3"
		c.ok(c.publish("amq.fanout", "", rabbit.Publishing{Body: []byte("D"), Headers: rabbit.Table{"x-stream-filter-value": "red"}}))
		s.pass(5 * time.Second) // the readers give up what they have no room for
		for deliveries, want := range readers {
			c.reads(deliveries, want)
		}
		if q, err := c.passive("q"); err != nil || q.Messages != 4 || q.Consumers != len(readers) {
			s.t.Errorf("the stream is %+v, %v", q, err)
		}
		c.fails(rabbit.PreconditionFailed, errOf(c.channel().QueueDelete("q", true, false, false)))
		c.fails(rabbit.PreconditionFailed, errOf(c.channel().QueueDelete("q", false, true, false)))
		c.ok(errOf(c.QueueDelete("q", false, false, false)))
		c.ok(c.declareStream("q", nil))
		c.ok(c.publish("amq.fanout", "", rabbit.Publishing{}))
		c.ready(0)
		for deliveries := range readers {
			c.isCancelled(deliveries)
		}
	})
}

func TestAStreamsConsumerFollowsTheLeader(t *testing.T) {
	for name, fault := range map[string]func(simulation, int32){
		"stop":  func(s simulation, id int32) { must(s.t, s.Node(id).Stop()) },
		"crash": func(s simulation, id int32) { s.Node(id).Kill(crashfs.DropAll, true) },
		"stall": func(s simulation, id int32) { s.Net.Pause(s.Net.Host(int(id))) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s simulation) {
				must(s.t, s.at(1).declareStream("q", nil))
				s.pass(time.Second)
				leader := s.leaderOf("q")
				c := s.at(int(leader)%3 + 1)
				leaves := c.connect() // it begins the fetch that both share
				leaves.readFrom("first")
				s.pass(time.Second)
				deliveries := c.readFrom("first")
				s.pass(time.Second)
				c.ok(leaves.conn.Close())
				c.send("A")
				c.reads(deliveries, "A0")
				s.pass(time.Second)
				began := time.Now()
				fault(s, leader)
				s.pass(4 * time.Second)
				c.send("B C")
				c.reads(deliveries, "B1 C2")
				if took := time.Since(began); took > 8*time.Second {
					s.t.Errorf("the long poll has held the consumer up for %v", took)
				}
				s.heal()
			})
		})
	}
}

func TestWhatAStreamRefuses(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	c.declare("classic", nil)
	c.ok(c.declareStream("q", rabbit.Table{"x-max-age": "2h", "x-max-length-bytes": 5000, "x-stream-max-segment-size-bytes": 1000}))
	has := s.Queues.Definitions().Topic("q").Configs
	if has["retention.ms"] != "7200000" || has["retention.bytes"] != "5000" || has["segment.bytes"] != "1048576" {
		t.Errorf("the topic has %v", has)
	}
	for _, err := range []error{
		c.declareStream("classic", nil),
		c.declareStream("q", rabbit.Table{"x-max-length-bytes": 5000}),
		c.declareStream("new", rabbit.Table{"x-max-age": "2"}),
		c.declareStream("new", rabbit.Table{"x-message-ttl": 1}),
		errOf(c.channel().QueueDeclare("q", true, false, false, false, nil)),
		errOf(c.channel().QueueDeclare("new", true, false, true, false, rabbit.Table{"x-queue-type": "stream"})),
		errOf(c.channel().Consume("q", "", false, false, false, false, nil)),
		errOf(c.readStream(rabbit.Table{"x-stream-offset": "oldest"})),
	} {
		c.fails(rabbit.PreconditionFailed, err)
	}
	_, _, err := c.connect().Get("q", false)
	c.fails(rabbit.NotImplemented, err)
	c.fails(rabbit.NotImplemented, errOf(c.connect().QueuePurge("q", false)))
	c.fails(rabbit.NotImplemented, errOf(c.connect().Consume("q", "", true, false, false, false, nil)))
}

func TestAKafkaTopicIsAStreamAndStaysAsItIs(t *testing.T) {
	simulate(t, func(s simulation) {
		ctx, c := s.t.Context(), s.at(2)
		kafka, err := s.Node(1).Admin().Connect(ctx, queueapi.Itself("test"), kgo.TransactionalID("t"), kgo.DefaultProduceTopic("q"))
		c.ok(err)
		defer kafka.Close()
		c.ok(errOf(kafka.Admin.CreateTopic(ctx, 1, 3, nil, "q")))
		for _, body := range []string{"A", "B", "aborted", "C", "aborted"} {
			c.ok(kafka.BeginTransaction())
			c.ok(kafka.ProduceSync(ctx, kgo.StringRecord(body)).FirstErr())
			c.ok(kafka.EndTransaction(ctx, kgo.TransactionEndTry(body != "aborted")))
		}
		c.reads(c.readFrom("first"), "A0 B2 C6")
		c.reads(c.readFrom("last"), "C6")
		c.fails(rabbit.PreconditionFailed, c.declareStream("q", rabbit.Table{"x-max-age": "1s"}))
		c.ok(c.declareStream("q", rabbit.Table{"x-max-age": "7D"}))
		c.ok(c.declareStream("q", nil))
		c.send("D")

		slow := c.readFrom("first")
		first := next(s.t, slow)
		c.ok(errOf(kafka.Admin.DeleteRecords(ctx, kadm.Offsets{"q": {0: {Topic: "q", At: 6}}})))
		s.pass(5 * time.Second)
		c.ok(first.Ack(false))
		c.reads(slow, "C6 D10")

		c.ok(errOf(c.QueueDelete("q", false, false, false)))
		c.isCancelled(slow)
		if topic := s.Node(2).Local().Image().Topic("q"); topic == nil || len(topic.Configs) > 0 {
			s.t.Fatalf("the topic is %+v", topic)
		}
		waiting := c.readFrom("next")
		c.ok(errOf(kafka.Admin.CreatePartitions(ctx, 1, "q")))
		c.isCancelled(waiting)
		c.fails(rabbit.PreconditionFailed, c.declareStream("q", nil))
	})
}

func TestAStreamAndAQueueShareATopic(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	_, c := operatorAndClient(t, s)
	c.ok(c.declareStream("q", nil))
	c.ok(c.QueueBind("q", "", "amq.fanout", false, nil))
	c.ok(errOf(s.Queues.Create(t.Context(), queueapi.Itself("test"), queuewire.Spec{Queue: queueapi.Name{Name: "q"}.Queue()})))
	c.ok(c.publish("amq.fanout", "", rabbit.Publishing{Body: []byte("A")}))
	c.ok(errOf(c.QueueDelete("q", false, false, false)))
	c.reads(c.readFrom("first"), "A0")
	c.get("A")
}

func TestAPageOfAStreamIsLimitedAfterDecompression(t *testing.T) {
	simulate(t, func(s simulation) {
		ctx, c, itself := s.t.Context(), s.at(1), queueapi.Itself("test")
		c.ok(c.declareStream("q", nil))
		kafka, err := s.Node(1).Admin().Connect(ctx, itself, kgo.TransactionalID("t"), kgo.DefaultProduceTopic("q"),
			kgo.ProducerBatchCompression(kgo.GzipCompression()))
		c.ok(err)
		defer kafka.Close()
		for _, body := range []string{"aborted", "A", "B", "aborted", "C"} {
			r := kgo.StringRecord(body)
			r.Headers = []kgo.RecordHeader{{Key: "padding", Value: make([]byte, 100_000)}}
			c.ok(kafka.BeginTransaction())
			c.ok(kafka.ProduceSync(ctx, r).FirstErr())
			c.ok(kafka.EndTransaction(ctx, kgo.TransactionEndTry(body != "aborted")))
		}
		c.reads(c.readFrom("first"), "A2 B4 C8")
		page, err := s.Node(1).Queues().ReadStream(ctx, itself, s.Node(1).Local().Image().Topic("q"), 2, 0)
		c.ok(err)
		defer page.Release()
		if len(page.Records) != 2 {
			s.t.Errorf("a page has %d records of 100 kB", len(page.Records))
		}
	})
}

// largeBatches fills the stream q with batches that take 900 kB in memory. Each begins with so many messages A.
func (s simulation) largeBatches(batches, messages int) {
	ctx := s.t.Context()
	must(s.t, s.at(1).declareStream("q", nil))
	kafka, err := s.Node(1).Admin().Connect(ctx, queueapi.Itself("test"), kgo.DefaultProduceTopic("q"), kgo.ManualFlushing(),
		kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	must(s.t, err)
	defer kafka.Close()
	for range batches {
		for range messages {
			kafka.Produce(ctx, kgo.StringRecord("A"), nil)
		}
		kafka.Produce(ctx, kgo.SliceRecord(make([]byte, 900_000)), nil)
		must(s.t, kafka.Flush(ctx))
	}
}

func TestSlowReadersOfAStreamTakeTurnsWithTheMemory(t *testing.T) {
	simulate(t, func(s simulation) {
		const readers, perBatch = 60, 4
		c, memory := s.at(1), s.Node(1).Queues().Memory
		s.largeBatches(readers, perBatch-1)
		var all []<-chan rabbit.Delivery
		for i := range readers {
			all = append(all, c.readFrom(i*perBatch))
		}
		for round := range 2 {
			for i, deliveries := range all {
				c.reads(deliveries, fmt.Sprint("A", i*perBatch+round))
				if used := memory.Used(); used > 40<<20 {
					s.t.Fatalf("the readers have %d bytes", used)
				}
			}
		}
		s.pass(5 * time.Second)
		if waits := memory.Shortages()["streams"](); waits == 0 || memory.Used() != 0 {
			s.t.Errorf("after %d waits, readers without room keep %d bytes", waits, memory.Used())
		}
	})
}

func TestReadersOfLargeBatchesTakeTurns(t *testing.T) {
	simulate(t, func(s simulation) {
		ctx, itself := s.t.Context(), queueapi.Itself("test")
		must(s.t, s.at(1).declareStream("q", nil))
		kafka, err := s.Node(1).Admin().Connect(ctx, itself, kgo.DefaultProduceTopic("q"), kgo.ProducerBatchMaxBytes(8<<20),
			kgo.ProducerBatchCompression(kgo.Lz4Compression()))
		must(s.t, err)
		defer kafka.Close()
		must(s.t, kafka.ProduceSync(ctx, kgo.SliceRecord(make([]byte, 5<<20))).FirstErr())

		first, endFirst := context.WithCancel(ctx)
		defer endFirst()
		reader, err := s.Node(1).Admin().Connect(first, itself)
		must(s.t, err)
		defer reader.Close()
		must(s.t, errOf(admin.ReadRecords(first, reader, "q", 0, 0, 1)))
		pages := make(chan int, 1)
		go func() {
			page, _ := s.Node(1).Queues().ReadStream(ctx, itself, s.Node(1).Local().Image().Topic("q"), 0, 0)
			records := len(page.Records)
			page.Release()
			pages <- records
		}()
		s.pass(2 * time.Second)
		if len(pages) > 0 {
			s.t.Fatal("the second reader does not wait for the first")
		}
		endFirst()
		if records := <-pages; records != 1 {
			s.t.Errorf("it gets %d records", records)
		}
	})
}

func TestReadersWithinOneBatchShareItsPage(t *testing.T) {
	simulate(t, func(s simulation) {
		c, memory := s.at(1), s.Node(1).Queues().Memory
		s.largeBatches(1, 10)
		for _, offset := range []int{5, 0, 7, 2} {
			c.reads(c.readFrom(offset), fmt.Sprintf("A%d A%d", offset, offset+1))
		}
		if used := memory.Used(); used < 900_000 || used > 1<<20 {
			s.t.Errorf("the readers have %d bytes", used)
		}
	})
}
