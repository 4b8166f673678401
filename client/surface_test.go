//go:build ci

package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// logbook keeps what a client logs.
type logbook struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logbook) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logbook) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

func (l *logbook) await(t *testing.T, text string) {
	t.Helper()
	eventually(t, "the log has "+text, func() bool { return l.count(text) > 0 })
}

// loggingClient returns a client that the caller closes, and its log.
func loggingClient(t *testing.T, brokers []string, options ...kgo.Opt) (*client.Client, *logbook) {
	t.Helper()
	log := &logbook{}
	c, err := client.New(client.Config{Brokers: brokers, Logger: slog.New(slog.NewTextHandler(log, nil)), Options: options})
	must(t, err)
	return c, log
}

func TestTypedQueueOptions(t *testing.T) {
	t.Parallel()
	c := fanfoldtest.Start(t).Client()
	publish(t, c, "jobs", "old")
	options := client.QueueOptions{
		Visibility: 5 * time.Second, MaxDeliveries: 3, Backoff: 2 * time.Second, MaxBackoff: time.Minute, OrderByKey: true, Start: client.StartNow,
		Configs: map[string]string{setting.Deliveries: "3"},
	}
	must(t, c.CreateQueue(t.Context(), "jobs", options))
	publish(t, c, "jobs", "new")
	must(t, c.CreateQueue(t.Context(), "jobs", options))
	if d, err := c.Depth(t.Context(), "jobs", ""); err != nil || d.Ready != 1 {
		t.Errorf("the depth is %+v, %v", d, err)
	}
	want := func(configs map[string]string) {
		t.Helper()
		got := ownConfigs(t, c, "jobs")
		for name, value := range configs {
			if got[name] != value {
				t.Errorf("%s is %q, not %q", name, got[name], value)
			}
		}
	}
	want(map[string]string{setting.Visibility: "5000", setting.Deliveries: "3", setting.Backoff: "2000", setting.MaxBackoff: "60000", setting.Order: "key"})
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{RetryFor: time.Minute}))
	want(map[string]string{setting.Deliveries: "7", setting.Backoff: "2000"})
	must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{MaxDeliveries: -1, Backoff: -1}))
	want(map[string]string{setting.Visibility: "5000", setting.Deliveries: "-1", setting.Backoff: "0", setting.Order: "key"})

	for _, bad := range []struct {
		field   string
		options client.QueueOptions
	}{
		{"Visibility", client.QueueOptions{Visibility: 5000}},
		{"Visibility", client.QueueOptions{Visibility: 13 * time.Hour}},
		{"MaxDeliveries", client.QueueOptions{MaxDeliveries: -2}},
		{"MaxDeliveries", client.QueueOptions{MaxDeliveries: 1 << 30}}, // the broker refuses this one
		{"Backoff", client.QueueOptions{Backoff: 500}},
		{"MaxBackoff", client.QueueOptions{Backoff: time.Minute, MaxBackoff: time.Second}},
		{"RetryFor", client.QueueOptions{RetryFor: 8}},
		{"RetryFor", client.QueueOptions{RetryFor: time.Hour, MaxDeliveries: 3}},
		{"Start", client.QueueOptions{Start: 7}},
		{"OrderByKey", client.QueueOptions{OrderByKey: true, Configs: map[string]string{setting.Order: "none"}}},
	} {
		if err := c.CreateQueue(t.Context(), "bad", bad.options); err == nil || !strings.Contains(err.Error(), "QueueOptions."+bad.field) {
			t.Errorf("%+v: %v", bad.options, err)
		}
	}
}

func TestMisspeltGroup(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c, log := loggingClient(t, []string{b.Addr()})
	defer c.Close()
	publish(t, c, "jobs", numbered(3)...)
	join := func(o client.Options) error {
		r, err := c.Receive(t.Context(), "jobs", o)
		if err != nil {
			return err
		}
		return r.Close(t.Context())
	}
	must(t, join(client.Options{RequireQueue: true}))
	for range 2 { // the refusal makes no queue
		if err := join(client.Options{Group: "jbos", RequireQueue: true}); !errors.Is(err, client.ErrNoQueue) {
			t.Errorf("the error is %v", err)
		}
	}
	if _, err := c.Receive(t.Context(), "jbos", client.Options{RequireQueue: true}); !errors.Is(err, client.ErrNoQueue) {
		t.Errorf("without a topic, the error is %v", err)
	}
	if log.count("run again") > 0 {
		t.Error("it warns of a queue that exists")
	}
	must(t, join(client.Options{Group: "jbos"}))
	must(t, join(client.Options{Group: "jbos"}))
	if log.count("run again") != 1 || log.count("group=jbos jobs=3") != 1 {
		t.Errorf("the log is: %s", &log.text)
	}
}

func TestIgnoredFieldsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("plain")
	b.MakeQueue("rich")
	b.MakeGroup("rich", "second", setting.Priorities+"=true", setting.TTLHeaders+"=true", setting.DedupWindow+"=1000")
	b.MakeQueue("events")
	c, log := loggingClient(t, []string{b.Addr()})
	event, err := client.Event(t.Context(), "events", client.Envelope{Type: "placed", Source: "/shop"}, 1)
	must(t, err)
	must(t, c.Publish(t.Context(), event))
	for _, topic := range []string{"rich", "no-queue", "plain", "plain", "plain"} {
		must(t, c.Publish(t.Context(), client.Message{Topic: topic, ID: "a", Priority: 1, TTL: time.Hour}))
	}
	for _, field := range []string{"Priority", "TTL", "ID"} {
		log.await(t, "ignores Message."+field)
	}
	must(t, c.Close())
	if log.count("ignores") != 3 || log.count("topic=plain") != 3 {
		t.Errorf("the log is: %s", &log.text)
	}
}

func breakDown(how string) {
	var prices []int
	switch how {
	case "panic":
		panic("no such item")
	case "long":
		panic(strings.Repeat("x", 5000))
	case "exit":
		runtime.Goexit()
	case "library":
		_ = strings.Repeat("x", -len(how))
	default:
		prices[len(how)]++
	}
}

func TestPanicIsInTheDeadLetter(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	texts := map[string]string{"panic": "no such item", "long": "xxx", "exit": "it called runtime.Goexit", "index": "runtime error: index out of range", "library": "strings: negative"}
	for _, queue := range []string{"single", "batch"} {
		must(t, c.CreateQueue(t.Context(), queue, client.QueueOptions{MaxDeliveries: 1}))
		publish(t, c, queue, "panic", "long", "exit", "index", "library")
	}
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "single", func(_ context.Context, m *client.Message) error {
			breakDown(string(m.Value))
			return nil
		}, client.Options{})
	})
	work(t, func(ctx context.Context) error {
		return c.SubscribeBatch(ctx, "batch", func(_ context.Context, batch []*client.Message) client.Failed {
			breakDown(string(batch[0].Value))
			return nil
		}, client.Options{BatchSize: 1})
	})
	for _, queue := range []string{"single", "batch"} {
		for _, l := range b.DeadLetters(queue, len(texts)) {
			if !regexp.MustCompile(`surface_test.go:\d+ in client_test.breakDown: ` + texts[l.Value]).MatchString(l.Reason) {
				t.Errorf("the reason of %s in %s is %q", l.Value, queue, l.Reason)
			}
		}
	}
}

func TestWorkerIsListedWithHostAndProgram(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("jobs")
	c := b.Client()
	publish(t, c, "jobs", "one")
	r, err := c.Receive(t.Context(), "jobs", client.Options{})
	must(t, err)
	defer r.Close(t.Context())
	_, err = r.Next(t.Context())
	must(t, err)
	a, err := queuewire.Call{Describe: &queuewire.Describe{Queue: queuewire.Queue{Topic: "jobs", Group: "jobs"}, Details: queuewire.Details{Workers: true}}}.Ask(t.Context(), c.Kafka())
	must(t, err)
	host, err := os.Hostname()
	must(t, err)
	w := a.Described.Workers.Listed[0]
	if want := fmt.Sprintf("%s on %s", filepath.Base(os.Args[0]), host); !strings.HasSuffix(w.Label(), want) || w.Name != c.Kafka().OptValue(kgo.ClientID) {
		t.Errorf("the worker is %+v, and its label %q", w, w.Label())
	}
}

func TestReceiverSaysThatItCannotReachItsGroup(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, publisher := startCluster(t, "jobs", 1)
		c, log := loggingClient(t, cluster.Addresses(), kgo.Dialer(cluster.ClientHost(3).Dialer()))
		defer c.Close()
		publish(t, publisher, "jobs", "one")
		r, err := c.Receive(t.Context(), "jobs", client.Options{})
		must(t, err)
		defer r.Close(t.Context())
		_, err = r.Next(t.Context())
		must(t, err)
		for id := range int32(3) {
			cluster.Node(id+1).Kill(crashfs.DropAll, true)
		}
		began := time.Now()
		log.await(t, "cannot reach its group")
		if took := time.Since(began); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("it says so after %v", took)
		}
		must(t, cluster.Heal())
		log.await(t, "has reached its group again")
	})
}

func TestReaderInOrderSaysThatItCannotReachItsGroup(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	network := &cutter{}
	var down atomic.Bool
	dial := func(ctx context.Context, kind, address string) (net.Conn, error) {
		if down.Load() {
			return nil, &net.OpError{Op: "dial", Err: errors.New("the network is down")}
		}
		return network.dial(ctx, kind, address)
	}
	c, log := loggingClient(t, []string{b.Addr()}, kgo.Dialer(dial), kgo.RequestRetries(1), kgo.HeartbeatInterval(100*time.Millisecond))
	defer c.Close()
	publish(t, b.Client(), "events", "one")
	seen := newTally()
	ctx, stop := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	defer reading.Wait()
	defer stop()
	reading.Go(func() { _ = c.SubscribeInOrder(ctx, "events", seen.handler, client.Options{}) }) // its last commit may fail
	seen.await(t, 1)
	down.Store(true)
	defer down.Store(false)
	eventually(t, "it says so", func() bool {
		network.cut()
		return log.count("cannot reach its group") > 0
	})
}
