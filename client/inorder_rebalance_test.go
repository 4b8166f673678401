//go:build ci

package client_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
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

// shortSession is the least session timeout that brokers allow by default.
const shortSession = 6 * time.Second

// openJoins counts a client's JoinGroup requests that have no response yet.
type openJoins struct{ atomic.Int32 }

func (j *openJoins) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.JoinGroup {
		j.Add(1)
	}
}

func (j *openJoins) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, _ kgo.BrokerE2E) {
	if kmsg.Key(key) == kmsg.JoinGroup {
		j.Add(-1)
	}
}

// slowRebalance is a reader whose handler is running, and which waits in JoinGroup for another member until the test ends.
type slowRebalance struct {
	admin   *kadm.Client
	handler context.Context
	finish  func() // lets the handler return
	stop    func()
	cut     atomic.Bool // of the reader's network
}

func startSlowRebalance(t *testing.T) *slowRebalance {
	b := fanfoldtest.Start(t)
	publish(t, b.Client(), "events", "a")
	publish(t, b.Client(), "others", "b")
	s := &slowRebalance{admin: kadm.NewClient(b.Client().Kafka())}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return silentConn{conn, &s.cut}, err
	}
	often := kgo.HeartbeatInterval(100 * time.Millisecond)
	patient := kgo.RebalanceTimeout(2 * patience)
	var joins openJoins
	c, _ := loggingClient(t, []string{b.Addr()}, kgo.Dialer(dial), kgo.WithHooks(&joins), kgo.SessionTimeout(shortSession), often, patient)
	t.Cleanup(func() { must(t, c.Close()) })
	started := make(chan context.Context, 1)
	finished := make(chan struct{})
	s.finish = sync.OnceFunc(func() { close(finished) })
	s.stop = work(t, func(ctx context.Context) error {
		return c.SubscribeInOrder(ctx, "events", func(ctx context.Context, _ *client.Message) error {
			started <- ctx
			<-finished
			return nil
		}, client.Options{Group: "g"})
	})
	t.Cleanup(s.finish)
	s.handler = <-started

	var assigned atomic.Bool
	join := func(more ...kgo.Opt) {
		other, err := kgo.NewClient(append(more, kgo.SeedBrokers(b.Addr()), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("others"), often, patient)...)
		must(t, err)
		t.Cleanup(other.Close)
	}
	join(kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { assigned.Store(true) }),
		kgo.OnPartitionsRevoked(func(context.Context, *kgo.Client, map[string][]int32) { <-t.Context().Done() }))
	eventually(t, "the slow member is in the group", func() bool { return assigned.Load() && joins.Load() == 0 })
	join()
	eventually(t, "the reader joins again", func() bool { return joins.Load() > 0 })
	return s
}

func TestWaitingForAnotherMemberIsNoSilence(t *testing.T) {
	t.Parallel()
	s := startSlowRebalance(t)
	select {
	case <-s.handler.Done():
		t.Errorf("the handler's context ended with: %v", context.Cause(s.handler))
	case <-time.After(shortSession + time.Second):
	}
}

func TestMemberThatIsCutOffWhileItJoinsStopsHandling(t *testing.T) {
	t.Parallel()
	s := startSlowRebalance(t)
	s.cut.Store(true)
	defer s.cut.Store(false)
	select {
	case <-s.handler.Done():
	case <-time.After(2 * shortSession):
	}
	if cause := context.Cause(s.handler); !errors.Is(cause, client.ErrLost) {
		t.Errorf("the cause of the handler's context is %v", cause)
	}
}

// joinDropper loses the JoinGroup requests of a client, as a firewall does that has forgotten their connection.
type joinDropper struct {
	net.Conn
	drops *atomic.Bool
}

func (c joinDropper) Write(request []byte) (int, error) {
	if c.drops.Load() && len(request) >= 6 && kmsg.Key(binary.BigEndian.Uint16(request[4:])) == kmsg.JoinGroup {
		return len(request), nil
	}
	return c.Conn.Write(request)
}

func TestMemberWhoseJoinIsLostStopsBeforeItsSuccessorStarts(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	publish(t, b.Client(), "events", "a")
	var drops atomic.Bool
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return joinDropper{conn, &drops}, err
	}
	started := make(chan context.Context, 2)
	join := func(more ...kgo.Opt) {
		c, _ := loggingClient(t, []string{b.Addr()}, append(more, kgo.HeartbeatInterval(100*time.Millisecond), kgo.RebalanceTimeout(shortSession))...)
		t.Cleanup(func() { must(t, c.Close()) })
		work(t, func(ctx context.Context) error {
			return c.SubscribeInOrder(ctx, "events", func(ctx context.Context, _ *client.Message) error {
				started <- ctx
				select {
				case <-ctx.Done():
				case <-t.Context().Done():
				}
				return client.Snooze(time.Hour)
			}, client.Options{Group: "g"})
		})
	}
	join(kgo.Dialer(dial))
	first := <-started
	drops.Store(true)
	defer drops.Store(false)
	join()
	<-started
	if cause := context.Cause(first); !errors.Is(cause, client.ErrLost) {
		t.Errorf("the cause of the first handler's context is %v", cause)
	}
}

func TestHangingHandlerDoesNotKeepItsPartitionsForEver(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	must(t, b.Client().CreateTopic(t.Context(), "events", client.TopicOptions{Partitions: 2}))
	manual, _ := loggingClient(t, []string{b.Addr()}, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	t.Cleanup(func() { must(t, manual.Close()) })
	must(t, manual.Kafka().ProduceSync(t.Context(), &kgo.Record{Topic: "events"}, &kgo.Record{Topic: "events", Partition: 1}).FirstErr())
	join := func(handler func() error) {
		c, _ := loggingClient(t, []string{b.Addr()}, kgo.HeartbeatInterval(100*time.Millisecond), kgo.RebalanceTimeout(3*time.Second))
		t.Cleanup(func() { must(t, c.Close()) })
		work(t, func(ctx context.Context) error {
			return c.SubscribeInOrder(ctx, "events", func(context.Context, *client.Message) error { return handler() }, client.Options{Group: "g", Concurrency: 2})
		})
	}
	var hanging, handled atomic.Int32
	join(func() error {
		hanging.Add(1)
		<-t.Context().Done()
		return t.Context().Err() // a member that has left could not commit a success
	})
	eventually(t, "both handlers hang", func() bool { return hanging.Load() == 2 })
	join(func() error {
		handled.Add(1)
		return nil
	})
	eventually(t, "the other member handles both partitions", func() bool { return handled.Load() >= 2 })
}

func TestRolledBackBatchRejectsOnlyItsBadRecord(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	publish(t, b.Client(), "events", "first", "ignored", "bad", "last")
	written := make(chan string, 8)
	transaction := func(_ context.Context, batch []*client.Message) client.Failed {
		batch = slices.DeleteFunc(batch, func(m *client.Message) bool { return string(m.Value) == "ignored" })
		if slices.ContainsFunc(batch, func(m *client.Message) bool { return string(m.Value) == "bad" }) {
			return client.AllFailed(batch, client.Reject(errors.New("it is invalid")))
		}
		for _, m := range batch {
			written <- string(m.Value)
		}
		return nil
	}
	options := client.Options{BatchSize: 4, Backoff: func(int) time.Duration { return time.Millisecond }}
	work(t, func(ctx context.Context) error {
		return b.Client().SubscribeBatchInOrder(ctx, "events", transaction, options)
	})
	for _, want := range []string{"first", "last"} {
		if got := <-written; got != want {
			t.Fatalf("%q is written, want %q", got, want)
		}
	}
}

func TestReorderedBatchSkipsNothingAfterAFailure(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*client.Message) client.Failed{
		"reported": func(m *client.Message) client.Failed { return client.Failed{m: errors.New("the database is busy")} },
		"reported with a copy": func(m *client.Message) client.Failed {
			return client.Failed{new(*m): errors.New("the database is busy")}
		},
		"nacked": func(m *client.Message) client.Failed {
			m.Nack(0)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := fanfoldtest.Start(t)
			publish(t, b.Client(), "events", "c", "b", "a")
			var written []string
			hasFailed := false
			handler := func(_ context.Context, batch []*client.Message) client.Failed {
				byValue := func(x, y *client.Message) int { return bytes.Compare(x.Value, y.Value) }
				for _, m := range slices.SortedFunc(slices.Values(batch), byValue) {
					if !hasFailed {
						hasFailed = true
						return fail(m)
					}
					written = append(written, string(m.Value))
				}
				return nil
			}
			options := client.Options{BatchSize: 3, BatchWait: time.Hour, Backoff: func(int) time.Duration { return time.Millisecond }}
			stop := work(t, func(ctx context.Context) error {
				return b.Client().SubscribeBatchInOrder(ctx, "events", handler, options)
			})
			b.AwaitCaughtUp("events", "events")
			stop()
			if want := []string{"b", "c", "a"}; !slices.Equal(written, want) {
				t.Errorf("%q are written, want %q", written, want)
			}
		})
	}
}

func TestStaticMemberStartsAfterItsPredecessorHasStopped(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	publish(t, b.Client(), "events", "a")
	started := make(chan context.Context, 2)
	join := func() {
		c, _ := loggingClient(t, []string{b.Addr()}, kgo.InstanceID("pod-0"), kgo.HeartbeatInterval(2*time.Second))
		t.Cleanup(func() { must(t, c.Close()) })
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			_ = c.SubscribeInOrder(ctx, "events", func(ctx context.Context, _ *client.Message) error { // the first member is fenced
				started <- ctx
				select {
				case <-ctx.Done():
				case <-t.Context().Done():
				}
				return nil
			}, client.Options{Group: "g"})
		})
		t.Cleanup(running.Wait)
		t.Cleanup(cancel)
	}
	join()
	first := <-started
	join()
	<-started
	if first.Err() == nil {
		t.Error("the replacement starts while its predecessor's context is valid")
	}
}

func TestMemberCommitsAndLeavesDuringARebalance(t *testing.T) {
	t.Parallel()
	s := startSlowRebalance(t)
	s.finish()
	s.stop()
	offsets, err := s.admin.FetchOffsets(t.Context(), "g")
	must(t, err)
	if at := offsets["events"][0].At; at != 1 {
		t.Errorf("the committed offset is %d", at)
	}
	groups, err := s.admin.DescribeGroups(t.Context(), "g")
	must(t, err)
	if g := groups["g"]; g.State != "PreparingRebalance" || len(g.Members) != 2 {
		t.Errorf("the group is in the state %s, with %d members", g.State, len(g.Members))
	}
}

func TestLastCommitSparesARecreatedTopic(t *testing.T) {
	t.Parallel()
	s := startSlowRebalance(t)
	_, err := s.admin.DeleteTopic(t.Context(), "events")
	must(t, err)
	_, err = s.admin.CreateTopic(t.Context(), 1, 1, nil, "events")
	must(t, err)
	s.finish()
	s.stop()
	offsets, err := s.admin.FetchOffsets(t.Context(), "g")
	must(t, err)
	if at := offsets["events"][0].At; at > 0 {
		t.Errorf("the new topic has the committed offset %d", at)
	}
}

// The next member neither starts early, nor repeats the message that the stopping member has finished.
func TestStoppingMemberHandsOverAfterItsHandler(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c, open := gatedClient(t, b, kgo.HeartbeatInterval(20*time.Millisecond), kgo.Balancers(kgo.RangeBalancer()))
	open()
	publish(t, c, "events", "created", "paid")
	seen := &seenValues{}
	work(t, func(ctx context.Context) error {
		first, stop := context.WithCancel(ctx)
		defer stop()
		return c.SubscribeInOrder(first, "events", func(ctx context.Context, m *client.Message) error {
			stop()
			work(t, func(ctx context.Context) error {
				return c.SubscribeInOrder(ctx, "events", seen.handler, client.Options{})
			})
			<-time.After(time.Second) // a rebalance that does not wait takes much less
			return seen.handler(ctx, m)
		}, client.Options{})
	})
	b.AwaitCaughtUp("events", "events")
	seen.want(t, "created paid")
}
