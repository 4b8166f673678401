package interop

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TestQueueStories: what users of other queues were hurt by, with franz-go's workers.
func TestQueueStories(t *testing.T) {
	for name, story := range map[string]func(t *testing.T){
		"a record that crashes its worker takes no others with it": poisonAmongOthers,
		"what a crashed worker had is delivered at once":           crashWithLongLock,
		"a long job is not done twice":                             longJob,
		"who acknowledges too late goes on working":                lateAcknowledgement,
		"workers go on after the broker was killed":                killedBroker,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			story(t)
		})
	}
}

// line is a worker's way to the broker, which can be cut as by a crash.
type line struct {
	mu struct {
		sync.Mutex
		cut   bool
		conns []net.Conn
	}
}

func (l *line) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.cut {
		c.Close()
		return nil, errors.New("the worker has crashed")
	}
	l.mu.conns = append(l.mu.conns, c)
	return c, nil
}

// crash ends the worker's connections: it says nothing more.
func (w *worker) crash() {
	w.line.mu.Lock()
	defer w.line.mu.Unlock()
	w.line.mu.cut = true
	for _, c := range w.line.mu.conns {
		c.Close()
	}
}

// Workers take many records at once and crash at one of them, before they could
// acknowledge any. The others do not use up their deliveries with it.
func poisonAmongOthers(t *testing.T) {
	const group = "story-poison"
	topic := newTopic(t, suite.broker, group, 1)
	configureGroup(t, suite.broker, group, "share.auto.offset.reset", "earliest", "share.delivery.count.limit", "3")
	send(t, suite.broker, topic, "a", "b", "c", "poison", "d", "e", "f")
	var done []string
	crashes := 0
	for w := newWorker(t, suite.broker, group, topic); len(done) < 6; {
		records := w.poll(t, 1)
		if slices.ContainsFunc(records, func(r *kgo.Record) bool { return string(r.Value) == "poison" }) {
			if crashes++; crashes > 3 {
				t.Fatalf("the record was delivered %d times, 3 are allowed", crashes)
			}
			w.crash()
			w = newWorker(t, suite.broker, group, topic)
			continue
		}
		for _, r := range records {
			w.settle(t, r, kgo.AckAccept)
			done = append(done, string(r.Value))
		}
	}
	slices.Sort(done)
	if !slices.Equal(done, []string{"a", "b", "c", "d", "e", "f"}) {
		t.Errorf("done: %q", done)
	}
	finished(t, suite.broker, group, topic)
}

// A worker crashes with a record whose lock would last for an hour.
func crashWithLongLock(t *testing.T) {
	const group = "story-crash"
	topic := newTopic(t, suite.broker, group, 1)
	configureGroup(t, suite.broker, group, "share.auto.offset.reset", "earliest", "share.record.lock.duration.ms", "3600000")
	send(t, suite.broker, topic, "job")
	first := newWorker(t, suite.broker, group, topic)
	first.poll(t, 1)
	first.crash()
	second := newWorker(t, suite.broker, group, topic)
	got := second.poll(t, 1)
	if n := got[0].DeliveryCount(); n != 2 {
		t.Errorf("delivery %d, not the second", n)
	}
	second.settle(t, got[0], kgo.AckAccept)
	finished(t, suite.broker, group, topic)
}

// A job lasts for three times as long as a lock, which its worker renews.
func longJob(t *testing.T) {
	const group = "story-long-job"
	topic := newTopic(t, suite.broker, group, 1)
	configureGroup(t, suite.broker, group, "share.auto.offset.reset", "earliest", "share.record.lock.duration.ms", "4000")
	send(t, suite.broker, topic, "long")
	busy := newWorker(t, suite.broker, group, topic)
	job := busy.poll(t, 1)[0]
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
	defer cancel()
	other := make(chan []*kgo.Record, 1)
	idle := newWorker(t, suite.broker, group, topic)
	go func() { other <- idle.PollRecords(ctx, 1).Records() }()
	renew := time.NewTicker(300 * time.Millisecond)
	defer renew.Stop()
	for working := true; working; {
		select {
		case <-renew.C:
			busy.settle(t, job, kgo.AckRenew)
		case records := <-other:
			if working = false; len(records) > 0 {
				t.Errorf("another worker got the job, too: delivery %d", records[0].DeliveryCount())
			}
		}
	}
	busy.settle(t, job, kgo.AckAccept)
	finished(t, suite.broker, group, topic)
}

// A worker lets a lock run out, and another does the job. The first
// one's late release does not bring the job back, and it gets the next one.
func lateAcknowledgement(t *testing.T) {
	const group = "story-late"
	topic := newTopic(t, suite.broker, group, 1)
	configureGroup(t, suite.broker, group, "share.auto.offset.reset", "earliest", "share.record.lock.duration.ms", "3000")
	send(t, suite.broker, topic, "slow")
	slow := newWorker(t, suite.broker, group, topic)
	late := slow.poll(t, 1)[0]
	quick := newWorker(t, suite.broker, group, topic)
	again := quick.poll(t, 1)[0]
	quick.settle(t, again, kgo.AckAccept)
	quick.Close()
	slow.settle(t, late, kgo.AckRelease)
	send(t, suite.broker, topic, "next")
	next := slow.poll(t, 1)[0]
	if string(next.Value) != "next" || next.DeliveryCount() != 1 {
		t.Errorf("got %q, delivery %d", next.Value, next.DeliveryCount())
	}
	slow.settle(t, next, kgo.AckAccept)
	finished(t, suite.broker, group, topic)
}

// The broker is killed while a worker has records, and started again: the same worker gets
// what is not done, and nothing that was.
func killedBroker(t *testing.T) {
	const group = "story-killed"
	b := ownBroker(t)
	topic := newTopic(t, b, group, 1)
	configureGroup(t, b, group, "share.auto.offset.reset", "earliest")
	send(t, b, topic, "a", "b", "c", "d")
	w := newWorker(t, b, group, topic)
	for _, r := range w.poll(t, 4)[:2] {
		w.settle(t, r, kgo.AckAccept)
	}
	if err := b.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := b.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	send(t, b, topic, "e")
	left := map[string]bool{"c": true, "d": true, "e": true}
	for len(left) > 0 {
		for _, r := range w.poll(t, 1) {
			if !left[string(r.Value)] {
				t.Fatalf("%q was done before, and came again", r.Value)
			}
			delete(left, string(r.Value))
			w.settle(t, r, kgo.AckAccept)
		}
	}
	finished(t, b, group, topic)
}
