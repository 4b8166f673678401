//go:build ci || processes

package gateways_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// shown returns the job of the queue q at an offset.
func (s *apiRig) shown(offset int) (j admin.ShownJob) {
	s.T.Helper()
	s.get(fmt.Sprint("/v1/jobs/q:0:", offset), &j)
	return j
}

func (s *apiRig) state() (q admin.QueueState) {
	s.T.Helper()
	s.get("/v1/queues/q", &q)
	return q
}

func (s *apiRig) get(path string, answer any) {
	s.T.Helper()
	if status, err := s.client.Call(s.T.Context(), 1, http.MethodGet, path, nil, answer); err != nil || status != http.StatusOK {
		s.T.Fatalf("GET %s: %d, %v", path, status, err)
	}
}

// crash kills the leader of q and starts it again.
func (s *apiRig) crash() {
	s.LeaderOf("q").Kill(crashfs.DropAll, true)
	s.Mend()
}

func (s *apiRig) wantCode(a answer, code string) {
	s.T.Helper()
	if a.Code != code {
		s.T.Errorf("the answer is %+v, want the code %s", a, code)
	}
}

// wantEnded checks how many deliveries have ended in some way, since the nodes were started.
func (s *apiRig) wantEnded(how string, want float64) {
	s.T.Helper()
	got := 0.0
	for id := range s.Nodes {
		families, err := s.Node(id + 1).Metrics().Gather()
		s.Must(err)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == "fanfold_share_ended_total" && m.GetLabel()[1].GetValue() == how {
					got += m.GetCounter().GetValue()
				}
			}
		}
	}
	if got != want {
		s.T.Errorf("%v deliveries have ended as %q, want %v", got, how, want)
	}
}

func TestSnoozeOverHTTP(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"max_deliveries":1,"order_by_key":true}`, func(s *apiRig) {
		s.publish(1, "key=k", "first")
		s.publish(1, "key=k", "second")
		for range 3 {
			j := s.take(1, "wait=10s", 1)[0]
			if *j.Value != "first" || j.Deliveries != 1 {
				s.T.Fatalf("the job is %+v", j)
			}
			s.settle(1, "snooze", j, "", http.StatusBadRequest)
			s.settle(1, "snooze", j, `,"delay":"25s"`, http.StatusOK)
			s.wantEnded("snoozed", 1)
			s.wantEnded("released", 0)
			began := time.Now()
			s.crash()
			if j := s.shown(0); j.State != "delayed" || j.Deliveries != 0 || !strings.Contains(j.WaitsFor, "snoozed") {
				s.T.Errorf("the job is shown as %+v", j)
			}
			if q := s.state(); q.Snoozed == nil || *q.Snoozed != 1 {
				s.T.Errorf("the queue is shown as %+v", q)
			}
			s.take(1, "wait="+(24*time.Second-time.Since(began)).Truncate(time.Millisecond).String(), 0)
		}
	})
}

func TestLongestRunningTimeOverHTTP(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"max_deliveries":2,"backoff":"0s","order_by_key":true}`, func(s *apiRig) {
		s.publish(1, "key=k", "hangs")
		s.publish(1, "key=k", "next")
		j := s.take(1, "", 1)[0]
		s.want(1, "PUT /v1/queues/q", `{"max_running_time":"20s"}`, http.StatusOK) // it holds for jobs in flight
		for range 2 {
			s.Pass(8 * time.Second)
			s.settle(1, "extend", j, "", http.StatusOK)
			s.crash()
		}
		s.Pass(8 * time.Second) // a new leader counts on without being asked
		s.wantCode(s.settle(1, "extend", j, "", http.StatusConflict), "ran_too_long")
		if shown := s.shown(0); shown.State != "locked" || shown.LastFailure != queuewire.RanTooLong {
			s.T.Errorf("the job is shown as %+v", shown)
		}
		s.take(1, "wait=1s", 0) // its worker may still be running it
		s.settle(1, "nack", j, "", http.StatusOK)
		s.wantCode(s.settle(1, "ack", j, "", http.StatusConflict), "lease_ended")
		if j = s.take(1, "wait=1s", 1)[0]; *j.Value != "hangs" || j.Deliveries != 2 {
			s.T.Fatalf("after the answer comes %+v", j)
		}
		s.take(1, "wait=29s", 0)
		if j = s.take(1, "wait=3s", 1)[0]; *j.Value != "next" {
			s.T.Errorf("after the end of the lock comes %+v", j)
		}
		s.Pass(time.Second)
		if shown := s.shown(0); shown.State != "dead" || shown.LastFailure != queuewire.RanTooLong {
			s.T.Errorf("the job is shown as %+v", shown)
		}
		s.wantEnded("ran too long", 2)
	})
}

// Work that is finished counts, also after the maximum running time and with order by key.
func TestFinishedWorkCountsOverHTTP(t *testing.T) {
	for _, ordered := range []bool{false, true} {
		for _, took := range []time.Duration{7 * time.Second, 20 * time.Second} { // with and without the lock
			queue := fmt.Sprintf(`{"partitions":1,"backoff":"0s","visibility":"10s","max_running_time":"5s","order_by_key":%v}`, ordered)
			withAPI(t, 1, queue, func(s *apiRig) {
				s.publish(1, "key=k", "slow")
				j := s.take(1, "wait=5s", 1)[0]
				s.publish(1, "key=k", "next")
				if j.MaxRunningMillis != 5000 {
					s.T.Errorf("the job is %+v", j)
				}
				s.Pass(took)
				s.settle(1, "ack", j, "", http.StatusOK)
				if j = s.take(1, "wait=1s&max=2", 1)[0]; *j.Value != "next" {
					s.T.Errorf("with %s, after %v comes %+v", queue, took, j)
				}
			})
		}
	}
}

func TestCancelRunningOverHTTP(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"backoff":"0s","concurrency":2}`, func(s *apiRig) {
		s.publish(1, "", "cancelled")
		s.publish(1, "", "other")
		var jobs []job
		for range 2 {
			jobs = append(jobs, s.take(1, "wait=5s&visibility=5m", 1)...)
		}
		s.publish(1, "", "waits")
		if a := s.want(1, "POST /v1/jobs/q:0:0/cancel", "", http.StatusConflict); !strings.Contains(a.Detail, "--running") {
			s.T.Errorf("the refusal is %q", a.Detail)
		}
		s.want(1, "POST /v1/jobs/q:0:0/cancel?running=true", "", http.StatusOK)
		s.crash()
		if shown := s.shown(0); shown.State != "finished" {
			s.T.Errorf("the job is shown as %+v", shown)
		}
		both := fmt.Sprintf(`{"receipts":[%q,%q],"visibility":"5m"}`, jobs[0].Receipt, jobs[1].Receipt)
		if a := s.want(1, "POST /v1/queues/q/extend", both, http.StatusMultiStatus); a.Results[0].Error.Code != "cancelled" || !a.Results[1].OK {
			s.T.Errorf("the extension has %+v", a)
		}
		s.take(1, "wait=30s", 0) // it keeps its place in the concurrency
		s.settle(1, "nack", jobs[0], "", http.StatusOK)
		if j := s.take(1, "wait=30s", 1)[0]; *j.Value != "waits" {
			s.T.Errorf("after the nack comes %+v", j)
		}
		s.wantEnded("cancelled", 1)
	})
}

// worker is the Go library on the queue q.
type worker struct {
	*client.Client
	s      *apiRig
	events chan string
}

func (s *apiRig) worker() *worker {
	c, err := client.New(client.Config{
		Brokers: s.Addresses(), Options: []kgo.Opt{kgo.Dialer(s.ClientHost(2).Dialer())}, Logger: slog.New(slog.DiscardHandler),
	})
	s.Must(err)
	return &worker{c, s, make(chan string, 100)}
}

// run subscribes until stop, which also closes the client.
func (w *worker) run(subscribe func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(w.s.T.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := subscribe(ctx); err != nil {
			w.s.T.Error(err)
		}
	})
	return func() {
		cancel()
		running.Wait()
		w.s.Must(w.Close())
	}
}

func (w *worker) subscribe(concurrency int, h client.Handler) (stop func()) {
	return w.run(func(ctx context.Context) error {
		return w.Subscribe(ctx, "q", h, client.Options{Concurrency: concurrency, Backoff: client.QueueBackoff, Grace: time.Second})
	})
}

func (w *worker) note(m *client.Message, what any) {
	w.events <- fmt.Sprintf("%s %d: %v", m.Value, m.Deliveries(), what)
}

// want checks that these events come within a time, in any order.
func (w *worker) want(within time.Duration, want ...string) {
	w.s.T.Helper()
	var got []string
	for over := time.After(within); len(got) < len(want); {
		select {
		case e := <-w.events:
			got = append(got, e)
		case <-over:
			w.s.T.Fatalf("within %v the handlers note %q, want %q", within, got, want)
		}
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		w.s.T.Fatalf("the handlers note %q, want %q", got, want)
	}
}

func TestLibraryStopsAHandlerThatRunsTooLong(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"max_deliveries":2,"backoff":"0s","visibility":"5m","max_running_time":"3s"}`, func(s *apiRig) {
		w := s.worker()
		defer w.subscribe(1, func(ctx context.Context, m *client.Message) error {
			w.note(m, "begins")
			<-ctx.Done()
			w.note(m, context.Cause(ctx))
			return nil // that does not count any more
		})()
		s.publish(1, "", "a")
		w.want(10*time.Second, "a 1: begins")
		s.Pass(2900 * time.Millisecond)
		if len(w.events) > 0 {
			s.T.Errorf("too early: %s", <-w.events)
		}
		w.want(time.Second, "a 1: "+lost+queuewire.RanTooLong, "a 2: begins")
		w.want(4*time.Second, "a 2: "+lost+queuewire.RanTooLong)
		s.Pass(time.Second)
		if shown := s.shown(0); shown.State != "dead" || shown.LastFailure != queuewire.RanTooLong {
			s.T.Errorf("the job is shown as %+v", shown)
		}
	})
}

func TestHandlerThatIgnoresItsContextLosesItsJob(t *testing.T) {
	for concurrency, begun := range map[int][]string{1: {"a 1: begins"}, 3: {"a 1: begins", "a 2: begins"}} {
		withAPI(t, 1, `{"partitions":1,"max_deliveries":2,"backoff":"0s","visibility":"6s","max_running_time":"3s"}`, func(s *apiRig) {
			w, hang := s.worker(), make(chan struct{})
			defer w.subscribe(concurrency, func(_ context.Context, m *client.Message) error {
				w.note(m, "begins")
				<-hang
				return nil
			})()
			defer close(hang)
			s.publish(1, "", "a")
			w.want(20*time.Second, begun...)
			s.Pass(20 * time.Second)
			want := map[int]string{1: "ready", 3: "dead"}[concurrency]
			if shown := s.shown(0); shown.State != want || shown.LastFailure != queuewire.RanTooLong {
				s.T.Errorf("with %d handlers the job is shown as %+v", concurrency, shown)
			}
		})
	}
}

// The first job waits for its batch for longer than it may run.
func TestWaitingInTheLibraryIsNoRunningTime(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"max_deliveries":1,"visibility":"3s","max_running_time":"2s"}`, func(s *apiRig) {
		w := s.worker()
		defer w.run(func(ctx context.Context) error {
			return w.SubscribeBatch(ctx, "q", func(ctx context.Context, batch []*client.Message) client.Failed {
				s.Pass(1500 * time.Millisecond)
				w.note(batch[0], context.Cause(ctx))
				return nil
			}, client.Options{BatchWait: 10 * time.Second})
		})()
		s.publish(1, "", "a")
		w.want(20*time.Second, "a 1: <nil>")
		s.Pass(time.Second)
		s.wantEnded("accepted", 1)
		s.wantEnded("not started", 0)
	})
}

func TestLibraryCancelsOneRunningJob(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"backoff":"0s"}`, func(s *apiRig) {
		w, finish := s.worker(), make(chan struct{})
		s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"value":"a"},{"value":"b"},{"value":"c"}]}`, http.StatusOK)
		defer w.subscribe(3, func(ctx context.Context, m *client.Message) error {
			w.note(m, "begins")
			select {
			case <-ctx.Done():
			case <-finish:
			}
			w.note(m, context.Cause(ctx))
			return ctx.Err()
		})()
		w.want(20*time.Second, "a 1: begins", "b 1: begins", "c 1: begins")
		if _, err := w.Jobs("").Cancel(s.T.Context(), "q:0:1"); !errors.Is(err, client.ErrJobState) {
			s.T.Errorf("Cancel returns %v", err)
		}
		_, err := w.Jobs("").CancelRunning(s.T.Context(), "q:0:1")
		s.Must(err)
		w.want(11*time.Second, "b 1: "+lost+queuewire.WasCancelled)
		s.Pass(45 * time.Second)
		close(finish)
		w.want(time.Second, "a 1: <nil>", "c 1: <nil>")
		s.Pass(time.Second)
		s.wantEnded("accepted", 2)
		s.wantEnded("cancelled", 1)
	})
}

func TestCancelledJobDoesNotFailItsBatch(t *testing.T) {
	cancelInBatch(t, client.AllFailed)
}

func TestCancelledJobDoesNotAcknowledgeItsBatch(t *testing.T) {
	cancelInBatch(t, func([]*client.Message, error) client.Failed { return nil })
}

// cancelInBatch cancels one of two jobs, lets their handler return result, and expects the other job again.
func cancelInBatch(t *testing.T, result func([]*client.Message, error) client.Failed) {
	t.Helper()
	withAPI(t, 1, `{"partitions":1,"max_deliveries":1}`, func(s *apiRig) {
		w := s.worker()
		s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"value":"a"},{"value":"b"}]}`, http.StatusOK)
		defer w.run(func(ctx context.Context) error {
			return w.SubscribeBatch(ctx, "q", func(ctx context.Context, batch []*client.Message) client.Failed {
				w.note(batch[0], len(batch))
				if len(batch) == 1 {
					return nil
				}
				<-ctx.Done()
				return result(batch, ctx.Err())
			}, client.Options{BatchSize: 2, BatchWait: time.Second, Backoff: client.QueueBackoff, Grace: time.Second})
		})()
		w.want(10*time.Second, "a 1: 2")
		s.want(1, "POST /v1/jobs/q:0:0/cancel?running=true", "", http.StatusOK)
		w.want(15*time.Second, "b 2: 1") // although the queue allows only one attempt
	})
}

func TestCancelledJobPublishesNoResults(t *testing.T) {
	withAPI(t, 1, `{"partitions":1}`, func(s *apiRig) {
		w, ctx := s.worker(), s.T.Context()
		defer w.Close()
		s.want(1, "PUT /v1/queues/results", "{}", http.StatusCreated)
		s.publish(1, "", "a")
		r, err := w.Receive(ctx, "q", client.Options{})
		s.Must(err)
		defer r.Close(ctx)
		m, err := r.Next(ctx)
		s.Must(err)
		s.want(1, "POST /v1/jobs/q:0:0/cancel?running=true", "", http.StatusOK)
		if err := m.Extend(ctx, time.Minute); !errors.Is(err, client.ErrCancelled) || !errors.Is(err, client.ErrLost) {
			s.T.Errorf("Extend returns %v", err)
		}
		if err := m.AckWith(ctx, client.Message{Topic: "results"}); !errors.Is(err, client.ErrCancelled) {
			s.T.Errorf("AckWith returns %v", err)
		}
		if got := s.want(1, "POST /v1/queues/results/take?wait=2s", "", http.StatusOK).Messages; len(got) > 0 {
			s.T.Errorf("the results are %+v", got)
		}
		s.wantEnded("cancelled", 1)
	})
}

// Other clients do not repeat refused acknowledgements in parts.
func TestCancelledJobDoesNotUndoTheAcksOfAKafkaClient(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"configs":{"fanfold.delivery.paced":"false"}}`, func(s *apiRig) {
		c, ctx := s.Connect(), s.T.Context()
		defer c.Close()
		s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"value":"a"},{"value":"b"}]}`, http.StatusOK)
		topic := s.Node(1).Local().Image().Topic("q").ID
		fetch := kmsg.NewPtrShareFetchRequest()
		fetch.GroupID, fetch.MemberID = new("q"), new("m")
		fetch.MaxWaitMillis, fetch.MaxBytes, fetch.MaxRecords = 5000, 1<<20, 2
		fetch.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
		_, err := fetch.RequestWith(ctx, c.Broker(1))
		s.Must(err)
		s.want(1, "POST /v1/jobs/q:0:0/cancel?running=true", "", http.StatusOK)

		const renew, accept = 4, 1
		ack := kmsg.NewPtrShareAcknowledgeRequest()
		ack.GroupID, ack.MemberID = fetch.GroupID, fetch.MemberID
		ack.ShareSessionEpoch, ack.IsRenewAck = 1, true
		ack.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
			AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{LastOffset: 1, AcknowledgeTypes: []int8{renew, accept}}},
		}}}}
		resp, err := ack.RequestWith(ctx, c.Broker(1))
		s.Must(err)
		if p := resp.Topics[0].Partitions[0]; p.ErrorCode != kerr.InvalidRecordState.Code || !strings.Contains(*p.ErrorMessage, queuewire.WasCancelled) {
			s.T.Errorf("the answer is %+v", p)
		}
		s.wantEnded("accepted", 1)
	})
}

// lost begins the cause with which the context of a stopped handler ends.
var lost = client.ErrLost.Error() + ": "
