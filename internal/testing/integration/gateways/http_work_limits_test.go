//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// limited checks what describe and peek say of the jobs that wait for a limit.
func (s *apiRig) limited(jobs int64, flag, reason string) {
	s.T.Helper()
	if a := s.want(1, "GET /v1/queues/q", "", http.StatusOK); a.Limited != jobs || !strings.Contains(fmt.Sprint(a.Advice), flag) {
		s.T.Errorf("%d jobs are limited, and the advice is %q; want %d and %s", a.Limited, a.Advice, jobs, flag)
	}
	for _, j := range s.want(1, "GET /v1/queues/q/messages?state=ready", "", http.StatusOK).Messages {
		if !strings.Contains(j.Reason, reason) || j.Deliveries > 0 {
			s.T.Errorf("peek shows %+v; want %q", j, reason)
		}
	}
}

func TestConcurrencyHoldsThroughChangesAndRestarts(t *testing.T) {
	withAPI(t, 1, `{"partitions":2,"visibility":"1h"}`, func(s *apiRig) {
		for i := range 6 {
			s.publish(1, fmt.Sprint("partition=", i%2), "job")
		}
		first := s.take(1, "", 1)[0]
		s.want(1, "PUT /v1/queues/q", `{"concurrency":2}`, http.StatusOK)
		s.Pass(time.Second)
		s.take(1, "max=9", 1)
		s.take(1, "wait=1s", 0)
		s.limited(4, "--concurrency 2", "concurrency limit")
		must(s.T, s.Node(1).Stop())
		s.Mend()
		s.take(1, "wait=10s", 0)
		s.settle(1, "ack", first, "", http.StatusOK)
		s.take(1, "max=9&wait=1s", 1)
		s.want(1, "PUT /v1/queues/q", `{"concurrency":0}`, http.StatusOK)
		s.Pass(time.Second)
		s.take(1, "", 1)
	})
}

func TestDeletedQueueLeavesNoSlotsTaken(t *testing.T) {
	withAPI(t, 1, `{"concurrency":1}`, func(s *apiRig) {
		s.publish(1, "", "job")
		s.take(1, "visibility=1h", 1)
		s.want(1, "DELETE /v1/queues/q?topics=true", "", http.StatusOK)
		s.want(1, "PUT /v1/queues/q", `{"concurrency":1}`, http.StatusCreated)
		s.publish(1, "", "job")
		s.take(1, "wait=15s", 1)
	})
}

func TestOtherKeysPassALimitedOne(t *testing.T) {
	withAPI(t, 1, `{"partitions":2,"key_rate":"2/1h"}`, func(s *apiRig) {
		for i := range 6 {
			s.publish(1, fmt.Sprint("key=busy&partition=", i%2), "job")
		}
		s.take(1, "", 1)
		s.take(1, "wait=1s", 1)
		s.take(1, "wait=1s", 0)
		s.limited(4, "--key-rate 2/1h", "limit of its key")
		for _, key := range []string{"key=quiet", ""} {
			s.publish(1, key, "other")
			if j := s.take(1, "max=9", 1)[0]; *j.Value != "other" {
				s.T.Errorf("the job is %+v", j)
			}
		}
		s.Node(1).Kill(crashfs.DropAll, false)
		s.Mend()
		s.take(1, "wait=1s", 0)
		s.want(1, "PUT /v1/queues/q", `{"key_rate":"3/1h"}`, http.StatusOK)
		s.take(1, "max=9&wait=1s", 1)
	})
}

func TestPublisherIsToldOfADuplicate(t *testing.T) {
	withAPI(t, 1, `{"partitions":2,"dedup_window":"10s"}`, func(s *apiRig) {
		if s.Node(1).Local().Image().Topic(node.ShareLimitsTopic) != nil {
			s.T.Error("the topic for limits exists before it is needed")
		}
		first := s.publish(1, "id=a&partition=1", "first")
		results := s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"id":"a","partition":0},{"headers":[{"key":"ce_id","value":"a"}],"partition":1}]}`, http.StatusOK).Results
		for _, r := range results {
			if first.Duplicate || !r.Duplicate || r.Partition != 1 || r.Offset != first.Offset {
				s.T.Errorf("the results are %+v and %+v", first, r)
			}
		}
		s.want(1, "POST /v1/topics/q/messages?header=fanfold.id:", "", http.StatusBadRequest)
		s.settle(1, "reject", s.take(1, "max=9", 1)[0], "", http.StatusOK)
		s.Pass(time.Second)
		s.want(1, "POST /v1/queues/q/redrive", "", http.StatusOK)
		s.settle(1, "ack", s.take(1, "max=9&wait=2s", 1)[0], "", http.StatusOK)
		s.take(1, "", 0)
		s.Pass(25 * time.Second)
		if s.publish(1, "id=a", "again").Duplicate {
			s.T.Error("the id is still taken after the window")
		}
		s.take(1, "max=9", 1)
	})
}

// The records were published long before the queue reads them, so their timestamps have to decide.
func TestDuplicatesInABacklog(t *testing.T) {
	withAPI(t, 1, "", func(s *apiRig) {
		for _, pause := range []time.Duration{0, 2 * time.Second, 5 * time.Second} {
			s.Pass(pause)
			s.publish(1, "id=a&partition=0", "job")
		}
		s.want(1, "PUT /v1/queues/q", `{"dedup_window":"5s"}`, http.StatusOK)
		s.Pass(time.Second)
		if a := s.want(1, "GET /v1/queues/q", "", http.StatusOK); a.Ready != 2 {
			s.T.Errorf("%d jobs are ready", a.Ready)
		}
		s.take(1, "", 1)
		s.take(1, "", 1)
		s.take(1, "", 0)
	})
}

// A partition has no leader for much longer than the window, and its record has not claimed its id.
func TestIDsAreKeptForAPartitionThatIsReadLate(t *testing.T) {
	withAPI(t, 3, `{"partitions":2,"replicas":1}`, func(s *apiRig) {
		s.publish(1, "id=a&partition=0", "job")
		s.publish(1, "id=a&partition=1", "job")
		partitions := s.Node(1).Local().Image().Topic("q").Partitions
		stays, away := partitions[0].Replicas[0].Node, partitions[1].Replicas[0].Node
		must(s.T, s.Node(away).Stop())
		_, err := s.Node(stays).Local().Propose(s.T.Context(), &cluster.AlterGroupConfigs{
			Group: "q", Ops: []cluster.ConfigOp{{Name: "fanfold.dedup.window.ms", Value: "2000"}},
		})
		must(s.T, err)
		s.settle(stays, "ack", s.take(stays, "wait=10s", 1)[0], "", http.StatusOK)
		s.Pass(20 * time.Second)
		s.Mend()
		s.take(stays, "wait=5s", 0)
	})
}

func TestUnstartedJobGetsItsRatePermitBack(t *testing.T) {
	for _, limit := range []string{"rate", "key_rate"} {
		t.Run(limit, func(t *testing.T) {
			withAPI(t, 3, fmt.Sprintf(`{"partitions":2,"visibility":"1h","backoff":"0s",%q:"2/3m"}`, limit), func(s *apiRig) {
				for range 4 {
					s.publish(1, "key=k&partition=0", "job")
				}
				s.settle(1, "ack", s.take(1, "wait=5s", 1)[0], "", http.StatusOK)
				s.Pass(time.Minute)
				j := s.take(1, "wait=5s", 1)[0]
				// This partition waits for the rate too, and must not keep the refunded permit unused.
				s.publish(1, "key=k&partition=1", "job")
				for _, node := range []int32{1, 2, 3} {
					s.take(node, "wait=5s", 0)
					s.settle(node, "nack", j, `,"not_started":true`, http.StatusOK)
					j = s.take(node, "max=9&wait=1s", 1)[0]
				}
				s.settle(1, "nack", j, "", http.StatusOK) // this attempt has started
				s.take(1, "wait=5s", 0)
				s.Pass(2 * time.Minute) // only the first start has expired
				s.take(1, "max=9&wait=5s", 1)
				s.take(1, "wait=5s", 0)
			})
		})
	}
}

func TestJobFromBeforeTheRateLimitHasNoPermitToRefund(t *testing.T) {
	withAPI(t, 1, `{"partitions":1}`, func(s *apiRig) {
		for range 3 {
			s.publish(1, "", "job")
		}
		early := s.take(1, "", 1)[0]
		s.Pass(time.Second)
		s.want(1, "PUT /v1/queues/q", `{"rate":"1/1h"}`, http.StatusOK)
		s.Pass(time.Second)
		s.take(1, "max=9&wait=1s", 1)
		s.settle(1, "nack", early, `,"not_started":true`, http.StatusOK)
		s.take(1, "wait=5s", 0)
	})
}
