//go:build ci || processes

package gateways_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// wantRuns acknowledges the jobs of q one at a time, and checks that there are no others.
func (s *apiRig) wantRuns(values ...string) {
	s.T.Helper()
	for _, value := range values {
		s.settle(1, "ack", s.takeFrom("q", value)[0], "", http.StatusOK)
	}
	s.take(1, "wait=1s", 0)
}

func TestNewerJobReplacesTheWaitingOne(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"replace_waiting":"10m","dedup_window":"1h"}`, func(s *apiRig) {
		s.publish(1, "key=a&id=1&delay=1h", "old")
		s.publish(2, "key=a&id=2", "new")
		s.publish(3, "key=a&id=1", "duplicate")
		s.wantRemoved("q", queuewire.Removed{Replaced: 1})
		running := s.takeFrom("q", "new")[0]
		s.publish(1, "key=a", "during the run")
		s.restart()
		s.publish(1, "key=a", "newest")
		s.take(2, "wait=1s", 0)
		s.settle(1, "ack", running, "", http.StatusOK)
		s.wantRuns("newest")

		s.publish(1, "", "without a key")
		s.publish(1, "", "without a key")
		s.take(2, "max=5&wait=1s", 2)
		s.publish(1, "key=", "empty key")
		s.publish(1, "key=", "empty key again")
		s.wantRuns("empty key", "empty key again")
	})
}

func TestRedrivenCopyNeitherReplacesNorIsReplaced(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"replace_waiting":"10m"}`, func(s *apiRig) {
		s.publish(1, "key=a", "wrong")
		s.kill("wrong")
		s.publish(1, "key=a", "waiting")
		s.job("POST q:0:0/retry", `{"value":"corrected"}`, "ready")
		s.job("GET q:0:1", "", "blocked")
		s.publish(1, "key=a", "newest")
		s.restart()
		s.wantRuns("corrected", "newest")
	})
}

func TestArrivingDeadLetterReplacesNothing(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"replace_waiting":"10m"}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/other", `{"ttl":"1s","dead_letter_queue":"q"}`, http.StatusCreated)
		s.publish(1, "key=a", "waiting")
		s.want(1, "POST /v1/topics/other/messages?key=a", "expired", http.StatusOK)
		s.Pass(5 * time.Second)
		s.job("GET q:0:0", "", "ready")
		s.publish(1, "key=a", "newest")
		s.wantRuns("expired", "newest")
	})
}

func TestOnlyCommittedRecordsReplace(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"replace_waiting":"10m","configs":{"share.isolation.level":"read_uncommitted"}}`, func(s *apiRig) {
		producer, err := kgo.NewClient(kgo.SeedBrokers(s.Addresses()...), kgo.Dialer(s.ClientHost(2).Dialer()), kgo.TransactionalID("t"))
		s.Must(err)
		defer producer.Close()
		s.publish(1, "key=a", "waiting")
		for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			s.Must(producer.BeginTransaction())
			s.Must(producer.ProduceSync(s.T.Context(), &kgo.Record{Topic: "q", Key: []byte("a"), Value: []byte("in a transaction")}).FirstErr())
			s.Pass(time.Second)
			s.job("GET q:0:0", "", "ready")
			s.Must(producer.EndTransaction(s.T.Context(), end))
			s.Pass(time.Second)
		}
		s.wantRuns("in a transaction")
	})
}

// A lock that a Kafka worker takes is usually stored later, so a crash could make its job look as if it were waiting.
func TestJobThatAGoWorkerRunsIsNotReplacedAfterACrash(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"replace_waiting":"10m"}`, func(s *apiRig) {
		w := s.worker()
		finish := make(chan struct{})
		defer w.subscribe(1, func(ctx context.Context, m *client.Message) error {
			w.note(m, "starts")
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return ctx.Err()
		})()
		s.publish(1, "key=a", "old")
		w.want(time.Minute, "old 1: starts")
		s.publish(1, "key=a", "new")
		s.crash()
		s.job("GET q:0:0", "", "locked")
		close(finish)
		w.want(time.Minute, "new 1: starts")
		s.wantRemoved("q", queuewire.Removed{})
	})
}
