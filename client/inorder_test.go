//go:build ci

package client_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// A consumer group handles each partition in order, although handlers fail, and the next member
// goes on where the last has ended.
func TestSubscribeInOrder(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c := b.Client()
	var mu sync.Mutex
	got, failed := []string{}, map[string]bool{}
	more := make(chan struct{}, 1)
	read := func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			mu.Lock()
			defer mu.Unlock()
			v := string(m.Value)
			if !failed[v] && m.Offset%10 == 3 {
				failed[v] = true
				return errors.New("it fails once")
			}
			if got = append(got, v); len(got)%100 == 0 {
				more <- struct{}{}
			}
			return nil
		}, client.Options{Group: "readers", Backoff: func(int) time.Duration { return time.Millisecond }})
	}
	for part := range 2 {
		stop := work(t, read)
		var values []string
		for i := range 100 {
			values = append(values, fmt.Sprintf("%03d", 100*part+i))
		}
		publish(t, c, "events", values...)
		select {
		case <-more:
		case <-time.After(patience):
			t.Fatal("not all events were handled")
		}
		stop()
	}
	if len(got) != 200 || !slices.IsSorted(got) {
		t.Errorf("the events came as %v", got)
	}
}

// A partition with a backlog is paused. It goes to another member, comes back, and is read on.
func TestInOrderPartitionComesBack(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, open := gatedClient(t, b, kgo.HeartbeatInterval(50*time.Millisecond), kgo.Balancers(kgo.RangeBalancer()), kgo.FetchMaxWait(50*time.Millisecond))
	open()
	b.MakeQueue("events")
	const count = 3000
	publish(t, c, "events", numbered(count)...)
	seen := newTally()
	var slow atomic.Bool
	slow.Store(true)
	read := func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			if seen.add(m); slow.Load() {
				<-time.After(50 * time.Millisecond)
			}
			return nil
		}, client.Options{Group: "readers"})
	}
	work(t, read)
	seen.await(t, 1)
	stop := work(t, read)
	eventually(t, "the second member joins", func() bool {
		groups, err := kadm.NewClient(c.Kafka()).DescribeGroups(t.Context(), "readers")
		return err == nil && len(groups["readers"].Members) == 2 && groups["readers"].State == "Stable"
	})
	stop()
	slow.Store(false)
	seen.await(t, count)
}

func TestInOrderNackWaitsForTheBackoff(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c, tries := b.Client(), make(chan time.Time, 2)
	publish(t, c, "events", "one")
	const backoff = 100 * time.Millisecond
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			if tries <- time.Now(); m.Deliveries() == 1 {
				m.Nack(0)
			}
			return nil
		}, client.Options{Group: "readers", Backoff: func(int) time.Duration { return backoff }})
	})
	if first, second := <-tries, <-tries; second.Sub(first) < backoff {
		t.Errorf("it came again after %v", second.Sub(first))
	}
}

func TestInOrderTopicIsMadeAgain(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c, seen := b.Client(), newTally()
	publish(t, c, "events", "old")
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", seen.handler, client.Options{Group: "readers"})
	})
	seen.await(t, 1)
	_, err := kadm.NewClient(c.Kafka()).DeleteTopic(t.Context(), "events")
	must(t, err)
	b.MakeQueue("events")
	publish(t, b.Client(), "events", "new")
	seen.await(t, 2)
}

// A member that its group has dropped, as after a long break of the network, joins again.
func TestSubscribeInOrderJoinsAgain(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Options: []kgo.Opt{kgo.HeartbeatInterval(50 * time.Millisecond)}})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	handled, ended := newTally(), atomic.Bool{}
	work(t, func(ctx context.Context) error {
		defer ended.Store(true)
		return c.SubscribeInOrder(ctx, "events", handled.handler, client.Options{Group: "readers"})
	})
	publish(t, c, "events", "before")
	handled.await(t, 1)
	member := func() string {
		groups, err := kadm.NewClient(c.Kafka()).DescribeGroups(t.Context(), "readers")
		must(t, err)
		if g := groups["readers"]; g.State == "Stable" {
			return g.Members[0].MemberID
		}
		return ""
	}
	dropped := member()
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group = "readers"
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: dropped}}
	_, err = leave.RequestWith(t.Context(), c.Kafka())
	must(t, err)
	eventually(t, "it joins again", func() bool {
		now := member()
		return ended.Load() || now != "" && now != dropped
	})
	if ended.Load() {
		t.Fatal("the subscription has ended")
	}
	publish(t, c, "events", "after")
	handled.await(t, 2)
}

func TestSnoozeHoldsUpItsPartition(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("events")
	c := b.Client()
	for _, value := range []string{"a", "b"} {
		must(t, c.Publish(t.Context(), client.Message{Topic: "events", Key: []byte("k"), Value: []byte(value)}))
	}
	const pause = 50 * time.Millisecond
	var due time.Time
	handled := newTally()
	work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(_ context.Context, m *client.Message) error {
			if due.IsZero() {
				due = time.Now().Add(pause)
				return client.Snooze(pause)
			}
			if m.Deliveries() != 1 || time.Now().Before(due) {
				t.Errorf("%s comes in delivery %d, %v after the snooze's end", m.Value, m.Deliveries(), time.Since(due))
			}
			handled.add(m)
			return nil
		}, client.Options{Group: "readers"})
	})
	handled.await(t, 2)
}

func TestHandlerThatOutlastsARebalanceIsTold(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, open := gatedClient(t, b, kgo.HeartbeatInterval(50*time.Millisecond), kgo.RebalanceTimeout(1200*time.Millisecond), kgo.Balancers(kgo.RangeBalancer()))
	open()
	publish(t, c, "events", "slow", "next")
	seen := newTally()
	var calls atomic.Int32
	cause := make(chan error, 1)
	read := func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(ctx context.Context, m *client.Message) error {
			if calls.Add(1) > 1 {
				return seen.handler(ctx, m)
			}
			<-ctx.Done()
			cause <- context.Cause(ctx)
			return ctx.Err()
		}, client.Options{Group: "readers"})
	}
	work(t, read)
	eventually(t, "the handler starts", func() bool { return calls.Load() > 0 })
	work(t, read)
	seen.await(t, 2)
	if err := <-cause; !errors.Is(err, client.ErrLost) {
		t.Errorf("the handler's context ended with: %v", err)
	}
}

// silentConn loses all that is written while cut is set.
type silentConn struct {
	net.Conn
	cut *atomic.Bool
}

func (c silentConn) Write(b []byte) (int, error) {
	if c.cut.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestMemberThatIsCutOffStopsHandling(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	var cut, wasCut atomic.Bool
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return silentConn{conn, &cut}, err
	}
	c, log := loggingClient(t, []string{b.Addr()}, kgo.Dialer(dial), kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(200*time.Millisecond),
		kgo.RequestTimeoutOverhead(2*time.Second))
	defer c.Close()
	const count = 10
	publish(t, c, "events", numbered(count)...)
	seen := newTally()
	stop := work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(ctx context.Context, m *client.Message) error {
			if !wasCut.Swap(true) {
				cut.Store(true)
				<-ctx.Done()
				if !errors.Is(context.Cause(ctx), client.ErrLost) {
					t.Errorf("the handler's context ended with: %v", context.Cause(ctx))
				}
			} else if cut.Load() {
				t.Errorf("message %d is handled after the session timeout", m.Offset)
			}
			return seen.handler(ctx, m)
		}, client.Options{Group: "readers"})
	})
	eventually(t, "the member waits", func() bool { return log.count("this member waits") > 0 })
	cut.Store(false)
	seen.await(t, count)
	stop()
}

// The partitions that a member keeps continue while a revocation waits for a slow handler.
func TestSlowHandlerInARebalanceHoldsUpOnlyItsPartition(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, open := gatedClient(t, b, kgo.HeartbeatInterval(50*time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	open()
	must(t, c.CreateTopic(t.Context(), "events", client.TopicOptions{Partitions: 2}))
	write := func(partition int32, value string) {
		must(t, c.Kafka().ProduceSync(t.Context(), &kgo.Record{Topic: "events", Partition: partition, Value: []byte(value)}).FirstErr())
	}
	release := []chan struct{}{make(chan struct{}), make(chan struct{})}
	var blocked atomic.Int32
	seen := newTally()
	read := func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(ctx context.Context, m *client.Message) error {
			if string(m.Value) != "slow" {
				return seen.handler(ctx, m)
			}
			blocked.Add(1)
			select {
			case <-release[m.Partition]:
			case <-ctx.Done():
				t.Errorf("the handler of partition %d was stopped: %v", m.Partition, context.Cause(ctx))
			}
			return nil
		}, client.Options{Group: "readers", Concurrency: 2})
	}
	write(0, "slow")
	write(1, "slow")
	work(t, read)
	eventually(t, "both handlers start", func() bool { return blocked.Load() == 2 })
	work(t, read)
	var kept []int32
	eventually(t, "the first member is told to give up a partition", func() bool {
		groups, err := kadm.NewClient(c.Kafka()).DescribeGroups(t.Context(), "readers")
		kept = slices.Collect(maps.Keys(groups.AssignedPartitions()["events"]))
		return err == nil && len(groups["readers"].Members) == 2 && groups["readers"].State == "Stable" && len(kept) == 1
	})
	defer close(release[1-kept[0]])
	close(release[kept[0]])
	for i := range 3 { // the first may have come with a poll from before the revocation
		write(kept[0], fmt.Sprint(i))
		seen.await(t, i+1)
	}
}
