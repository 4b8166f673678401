package interop

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/fanfold/fanfold/interop/broker"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestShareConsumers: share consumers of three clients take four records. They accept one,
// release one and get it again, reject one, and accept one whose lock they renewed, where
// they can. Another group of the same client acknowledges by polling on. Both groups have
// finished with the whole topic then.
func TestShareConsumers(t *testing.T) {
	for name, consume := range map[string]func(t *testing.T, topic, explicit, implicit string){
		"java": func(t *testing.T, topic, explicit, implicit string) {
			named(t, "java").run(t, suite.broker, "share", "--topic", topic, "--explicit", explicit, "--implicit", implicit)
		},
		"librdkafka": func(t *testing.T, topic, explicit, implicit string) {
			ctx, cancel := context.WithTimeout(t.Context(), programTime)
			defer cancel()
			out, err := exec.CommandContext(ctx, filepath.Join(suite.work, "venv", "bin", "python"), "clients/python/share.py",
				suite.broker.Addr, topic, explicit, implicit).CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		},
		"franz-go": shareWithFranz,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := newTopic(t, suite.broker, "shared-by-"+name, 1)
			explicit, implicit := topic+"-explicit", topic+"-implicit"
			for _, group := range []string{explicit, implicit} {
				configureGroup(t, suite.broker, group, "share.auto.offset.reset", "earliest")
			}
			send(t, suite.broker, topic, "accept", "release", "reject", "renew")
			consume(t, topic, explicit, implicit)
			for _, group := range []string{explicit, implicit} {
				finished(t, suite.broker, group, topic)
			}
		})
	}
}

func shareWithFranz(t *testing.T, topic, explicit, implicit string) {
	w := newWorker(t, suite.broker, explicit, topic)
	for done := 0; done < 4; {
		for _, r := range w.poll(t, 1) {
			status := kgo.AckAccept
			switch string(r.Value) {
			case "release":
				if r.DeliveryCount() == 1 {
					status, done = kgo.AckRelease, done-1
				}
			case "reject":
				status = kgo.AckReject
			case "renew":
				w.settle(t, r, kgo.AckRenew)
			}
			w.settle(t, r, status)
			done++
		}
	}
	w.Close()
	w = newWorker(t, suite.broker, implicit, topic)
	w.poll(t, 4)
	w.Close() // gives back what was not acknowledged
	w = newWorker(t, suite.broker, implicit, topic)
	w.poll(t, 4)
	w.PollRecords(canceled(), 1) // accepts them
	w.flush(t)
}

func canceled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// worker is a member of a share group, with franz-go.
type worker struct {
	*kgo.Client
	line *line
}

func newWorker(t *testing.T, b *broker.Broker, group, topic string) *worker {
	t.Helper()
	w := &worker{line: &line{}}
	cl, err := kgo.NewClient(
		kgo.SeedBrokers(b.Addr), kgo.ConsumeTopics(topic), kgo.ShareGroup(group), kgo.FetchMaxWait(500*time.Millisecond), kgo.Dialer(w.line.dial),
		kgo.ShareMaxRecordsStrict(), // it fetches when it is polled, and not ahead
	)
	if err != nil {
		t.Fatal(err)
	}
	w.Client = cl
	t.Cleanup(cl.Close)
	return w
}

// workWithin is how long records may take to come.
const workWithin = 2 * time.Minute

// poll waits until the worker has at least so many records.
func (w *worker) poll(t *testing.T, atLeast int) []*kgo.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), workWithin)
	defer cancel()
	records := w.PollRecords(ctx, 0).Records()
	if len(records) < atLeast {
		t.Fatalf("a worker got %d records within %v, not %d", len(records), workWithin, atLeast)
	}
	return records
}

// settle acknowledges a record and waits for the answer.
func (w *worker) settle(t *testing.T, r *kgo.Record, status kgo.AckStatus) {
	t.Helper()
	r.Ack(status)
	w.flush(t)
}

func (w *worker) flush(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), workWithin)
	defer cancel()
	if err := w.FlushAcks(ctx); err != nil {
		t.Fatalf("acknowledgements are not answered: %v", err)
	}
}

// send writes records in one batch.
func send(t *testing.T, b *broker.Broker, topic string, values ...string) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(50*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	var records []*kgo.Record
	for _, v := range values {
		records = append(records, kgo.StringRecord(v))
	}
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// configureGroup sets a group's configs: names and values.
func configureGroup(t *testing.T, b *broker.Broker, group string, configs ...string) {
	t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	res := kmsg.NewIncrementalAlterConfigsRequestResource()
	res.ResourceType, res.ResourceName = kmsg.ConfigResourceTypeGroupConfig, group
	for i := 0; i < len(configs); i += 2 {
		res.Configs = append(res.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: configs[i], Value: &configs[i+1]})
	}
	req.Resources = append(req.Resources, res)
	resp, err := req.RequestWith(t.Context(), plainClient(t, b))
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		t.Fatalf("configure group %s: %v", group, err)
	}
}

func plainClient(t *testing.T, b *broker.Broker) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// finished waits until a group has nothing left to do with partition 0 of a topic.
func finished(t *testing.T, b *broker.Broker, group, topic string) {
	t.Helper()
	cl, said := plainClient(t, b), ""
	for deadline := time.Now().Add(workWithin); time.Now().Before(deadline); <-time.After(50 * time.Millisecond) {
		req := shareOffsetsRequest(group, topic, 0)
		resp, err := req.RequestWith(t.Context(), cl)
		if err != nil {
			said = err.Error()
			continue
		}
		p := resp.Groups[0].Topics[0].Partitions[0]
		if p.ErrorCode == 0 && p.StartOffset > 0 && p.Lag == 0 {
			return
		}
		said = fmt.Sprintf("%s, offset %d, lag %d", codeName(p.ErrorCode), p.StartOffset, p.Lag)
	}
	t.Errorf("group %s has not finished with %s: %s", group, topic, said)
}
