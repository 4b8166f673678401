//go:build ci || processes

package gateways_test

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func TestTakeTellsTheTimeOut(t *testing.T) {
	withAPI(t, 1, `{"visibility":"7s"}`, func(s *apiRig) {
		for query, want := range map[string]int{"": 7000, "visibility=90s": 90_000, "visibility=0s": 0} {
			s.publish(1, "", "a")
			if got := s.take(1, query, 1)[0].Visibility; got != want {
				s.T.Errorf("take?%s tells %d ms; want %d", query, got, want)
			}
		}
	})
}

func TestRepeatNeedsEveryQueueToDeduplicate(t *testing.T) {
	withAPI(t, 1, `{"dedup_window":"1m"}`, func(s *apiRig) {
		s.publish(1, "id=a", "first")
		if !s.publish(1, "id=a&repeat=40s", "again").Duplicate {
			s.T.Error("the repeat is no duplicate")
		}
		s.want(1, "POST /v1/topics/q/messages?id=b&repeat=41s", "too late", http.StatusConflict)
		s.want(1, "POST /v1/topics/q/messages?id=b&repeat=soon", "", http.StatusBadRequest)
		s.want(1, "POST /v1/topics/missing/messages?id=b&repeat=1s", "", http.StatusNotFound)
		s.want(1, "POST /v1/topics/q/batch?repeat=1s", `{"messages":[{"id":"c"},{"value":"no id"}]}`, http.StatusConflict)
		s.want(1, "PUT /v1/queues/q?group=forgetful", "", http.StatusCreated)
		s.want(1, "POST /v1/topics/q/messages?id=d&repeat=1s", "", http.StatusConflict)
		s.take(1, "max=10&wait=1s", 1)
	})
}

// publishWithToken publishes a batch, and returns its results.
func (s *apiRig) publishWithToken(node int32, query string, number int, messages string, status int) []answer {
	s.T.Helper()
	var a answer
	got, err := s.client.Call(s.T.Context(), node, http.MethodPost, "/v1/topics/q/batch"+query, []byte(`{"messages":[`+messages+`]}`), &a,
		"Fanfold-Retry-Token", fmt.Sprint("0123456789abcdef.", number))
	if err != nil || got != status {
		s.T.Fatalf("token %d: status %d, %v, %+v; want %d", number, got, err, a, status)
	}
	return a.Results
}

func TestRepeatWithATokenStoresNothingTwice(t *testing.T) {
	withAPI(t, 3, `{"partitions":4}`, func(s *apiRig) {
		const messages = `{"value":"a"},{"value":"b","key":"1"},{"value":"c","key":"2"},{"value":"d","key":"3"},{"value":"e"}`
		first := s.publishWithToken(1, "", 0, messages, http.StatusOK)
		s.losePower()
		for node := range s.Nodes {
			for i, again := range s.publishWithToken(node+1, "?repeat=9s", 0, messages, http.StatusOK) {
				if again.Job != first[i].Job || again.Identity != first[i].Identity || again.Duplicate {
					t.Errorf("message %d is job %s, and its repeat is %+v", i, first[i].Job, again)
				}
			}
		}
		// Another batch must not pass for the repeat, and the next number ends the earlier ones.
		s.publishWithToken(1, "", 1, `{"value":"f","key":"1"},{"value":"g","key":"1"}`, http.StatusOK)
		s.publishWithToken(2, "?repeat=1s", 1, `{"value":"g","key":"1"}`, http.StatusConflict)
		s.publishWithToken(2, "", 1, `{"value":"f","key":"1"},{"value":"other","key":"1"}`, http.StatusConflict)
		s.publishWithToken(2, "?repeat=1s", 0, `{"value":"b","key":"1"}`, http.StatusConflict)
		s.publishWithToken(3, "?repeat=1s", 2, `{"value":"h"}`, http.StatusOK) // its first request never arrived
		s.publishWithToken(1, "", 32768, `{"value":"i"}`, http.StatusBadRequest)
		if ready := s.want(1, "GET /v1/queues/q", "", http.StatusOK).Ready; ready != 8 {
			t.Errorf("%d jobs are ready, want 8", ready)
		}
	})
}

func TestTokenRemembersDeletedMessages(t *testing.T) {
	withAPI(t, 1, `{"partitions":1}`, func(s *apiRig) {
		const messages = `{"key":"a","value":"bc"}`
		first := s.publishWithToken(1, "", 0, messages, http.StatusOK)[0]
		s.want(1, "POST /v1/queues/q/purge", "", http.StatusOK)
		kafka := s.Connect()
		deleted, err := kafka.Admin.DeleteRecords(s.T.Context(), kadm.Offsets{"q": {0: {Topic: "q", At: 1}}})
		s.Must(cmp.Or(err, deleted.Error()))
		kafka.Close()
		for range 2 {
			if again := s.publishWithToken(1, "?repeat=1s", 0, messages, http.StatusOK)[0]; again.Job != first.Job {
				s.T.Errorf("the message is job %s, and its repeat is %s", first.Job, again.Job)
			}
			s.publishWithToken(1, "", 0, `{"key":"a","value":"other"}`, http.StatusConflict)
			s.publishWithToken(1, "", 0, `{"key":"a","value":"bc","id":"other"}`, http.StatusConflict)
			s.publishWithToken(1, "", 0, `{"key":"ab","value":"c"}`, http.StatusConflict)
			s.publishWithToken(1, "", 0, `{"value":"a"},{"key":"bc","value":""}`, http.StatusConflict)
			s.losePower()
		}
		s.take(1, "wait=1s", 0)
	})
}

// addPartition gives the queue its fourth partition.
func (s *apiRig) addPartition() {
	kafka := s.Connect()
	defer kafka.Close()
	added, err := kafka.Admin.UpdatePartitions(s.T.Context(), 4, "q")
	s.Must(cmp.Or(err, added.Error()))
}

// With more partitions, a repeat could go to a partition that does not know the first try.
func TestRepeatIsRefusedAfterPartitionsWereAdded(t *testing.T) {
	withAPI(t, 3, `{"partitions":3}`, func(s *apiRig) {
		const message = `{"value":"a"}`
		began := time.Now()
		s.publishWithToken(1, "", 0, message, http.StatusOK)
		s.addPartition()
		s.losePower()
		for node := range s.Nodes {
			age := time.Since(began).Milliseconds()
			s.publishWithToken(node+1, fmt.Sprintf("?repeat=%dms", age), 0, message, http.StatusConflict)
		}
		s.Pass(5 * time.Second)
		first := s.publishWithToken(1, "", 1, message, http.StatusOK)[0]
		if again := s.publishWithToken(3, "?repeat=1s", 1, message, http.StatusOK)[0]; again.Job != first.Job {
			t.Errorf("a later message is job %s, and its repeat is %s", first.Job, again.Job)
		}
		if ready := s.want(1, "GET /v1/queues/q", "", http.StatusOK).Ready; ready != 2 {
			t.Errorf("%d jobs are ready, want 2", ready)
		}
		// The record of the growth belongs to the topic, so it outlasts a queue.
		s.want(1, "DELETE /v1/queues/q", "", http.StatusOK)
		s.want(1, "PUT /v1/queues/q", "{}", http.StatusCreated)
		s.publishWithToken(1, fmt.Sprintf("?repeat=%dms", time.Since(began).Milliseconds()), 1, message, http.StatusConflict)
	})
}

func TestNodeThatHasMissedAddedPartitionsStoresNoToken(t *testing.T) {
	withAPI(t, 3, `{"partitions":3}`, func(s *apiRig) {
		const message = `{"value":"a"}`
		s.Node(3).Disk().FailMetadata(syscall.ENOSPC)
		s.want(1, "PUT /v1/queues/other", "{}", http.StatusCreated)
		s.Pass(20 * time.Second)
		s.publishWithToken(3, "", 0, message, http.StatusOK) // its metadata is old, but that of the topic is not
		s.addPartition()
		s.Pass(time.Minute)
		s.publishWithToken(3, "", 1, message, http.StatusServiceUnavailable)
		s.publishWithToken(1, "?repeat=1s", 1, message, http.StatusOK)
		s.publishWithToken(3, "?repeat=2s", 1, message, http.StatusServiceUnavailable)
		if ready := s.want(1, "GET /v1/queues/q", "", http.StatusOK).Ready; ready != 2 {
			t.Errorf("%d jobs are ready, want 2", ready)
		}
	})
}

func TestFirstTryThatWaitedInAFrozenNodeIsNotStoredAfterGrowth(t *testing.T) {
	withAPI(t, 3, `{"partitions":3}`, func(s *apiRig) {
		const message = `{"value":"a"}`
		frozen := time.Now()
		s.publishWithToken(1, "?repeat=3s", 0, message, http.StatusOK)
		s.addPartition()
		s.Pass(20 * time.Second)
		s.Node(3).Queues().Clock().Beat(frozen) // as if the process had not run since
		s.publishWithToken(3, "", 0, message, http.StatusServiceUnavailable)
		s.Pass(10 * time.Second)
		s.publishWithToken(3, "", 1, message, http.StatusOK)
	})
}

func TestRepeatIsRefusedOnceItsTokenMayHaveExpired(t *testing.T) {
	withAPI(t, 1, `{}`, func(s *apiRig) {
		s.publishWithToken(1, "?repeat=23h", 0, `{"value":"a"}`, http.StatusOK)
		s.publishWithToken(1, "?repeat=24h", 0, `{"value":"a"}`, http.StatusConflict)
	})
}

// Leaders of release 0.8 refuse a checksum, and the level may rise between a request and its repeat.
func TestTokenOutlastsAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &simrig.Rig{T: t, Nodes: 1, Cluster: simtest.New(simtest.Config{Seed: 1, Nodes: 1, HTTP: true})}
		defer r.Stop()
		r.Node(1).MaxFeatureLevel = 15
		r.Mend()
		s := &apiRig{r, r.NewHTTPClient(1)}
		defer s.client.Close()
		s.want(1, "PUT /v1/queues/q", `{"partitions":1}`, http.StatusCreated)
		s.publishWithToken(1, "", 0, `{"value":"a"}`, http.StatusOK)
		lastSequence := func() int32 {
			n := r.Node(1).Local()
			replica, err := n.Replica(n.Image().Topic("q").ID, 0)
			r.Must(err)
			return replica.Producers()[0].LastSequence
		}
		if got := lastSequence(); got != 0 {
			t.Errorf("the sequence is %d at level 15, want 0", got)
		}
		r.Node(1).MaxFeatureLevel = 0
		s.losePower()
		s.Pass(time.Minute)
		s.publishWithToken(1, "?repeat=60s", 0, `{"value":"a"}`, http.StatusOK)
		s.publishWithToken(1, "", 0, `{"value":"b"}`, http.StatusConflict)
		s.publishWithToken(1, "", 1, `{"value":"b"}`, http.StatusOK)
		if lastSequence() == 0 {
			t.Error("the batch has no checksum after the upgrade")
		}
		s.take(1, "max=10&wait=1s", 2)
	})
}

// If a partition stored only the messages with a key, the repeat of the others would pass for that batch.
func TestTokenStoresAllMessagesOfAPartitionOrNone(t *testing.T) {
	withAPI(t, 3, `{"partitions":3,"replicas":1}`, func(s *apiRig) {
		const messages = `{"messages":[{"value":"anywhere"},{"value":"a","partition":0},{"value":"b","partition":1},{"value":"c","partition":2}]}`
		refusals := 0
		for number := range 3 { // each token chooses another partition for the first message
			s.Node(3).Kill(crashfs.DropAll, true)
			s.Pass(10 * time.Second)
			var a answer
			var publishing sync.WaitGroup
			publishing.Go(func() {
				if _, err := s.client.Call(s.T.Context(), 1, http.MethodPost, "/v1/topics/q/batch", []byte(messages), &a,
					"Fanfold-Retry-Token", fmt.Sprint("0123456789abcdef.", number)); err != nil {
					s.T.Error(err)
				}
			})
			s.Pass(time.Second)
			s.Mend()
			publishing.Wait()
			refused := len(slices.DeleteFunc(a.Results, func(r answer) bool { return r.OK }))
			if refused != 0 && refused != 2 {
				s.T.Errorf("token %d: %d messages are refused, want both of a partition or none", number, refused)
			}
			refusals += refused
		}
		if refusals == 0 {
			s.T.Error("no token has chosen the partition without a leader")
		}
	})
}

// No queue has the topic's name, and the caller still needs the name of the job that will run.
func TestRepeatNamesTheFirstJobWithFanOut(t *testing.T) {
	withAPI(t, 1, `{}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/orders?group=mail", `{"partitions":1,"dedup_window":"1m"}`, http.StatusCreated)
		s.want(1, "POST /v1/topics/orders/messages?id=a", "first", http.StatusOK)
		taken := s.want(1, "POST /v1/queues/orders/take?group=mail&wait=5s", "", http.StatusOK).Messages
		again := s.want(1, "POST /v1/topics/orders/messages?id=a&repeat=1s", "again", http.StatusOK)
		if len(taken) != 1 || !again.Duplicate || again.Job != "orders:0:0" {
			s.T.Errorf("%d jobs run, and the repeat is %s, duplicate: %t; want the duplicate of orders:0:0", len(taken), again.Job, again.Duplicate)
		}
	})
}

// All nodes get publishes while their links fail. First the leader's answers to one node are lost, so that
// messages are stored in spite of a 503. Then no node reaches another.
func TestNotStoredIsCertain(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"replicas":3}`, func(s *apiRig) {
		var notStored sync.Map // by the value of each message that has got a 503
		var calls sync.WaitGroup
		publish := func(node int32, path, body, value string) {
			var a answer
			status, _ := s.client.Call(s.T.Context(), node, http.MethodPost, "/v1/topics/q/"+path, []byte(body), &a)
			if status == http.StatusServiceUnavailable {
				notStored.Store(value, a.NotStored)
			}
		}
		publishFor := func(phase string, seconds int) {
			for i := range 3 * seconds {
				node := int32(i%3 + 1)
				value := fmt.Sprint(phase, i)
				calls.Go(func() { publish(node, "messages", "s"+value, "s"+value) })
				calls.Go(func() { publish(node, "batch", `{"messages":[{"value":"b`+value+`"}]}`, "b"+value) })
				if node == 3 {
					s.Pass(time.Second)
				}
			}
		}
		publishFor("healthy", 2)
		for id := 1; id <= 3; id++ {
			if s.Node(int32(id)) == s.LeaderOf("q") {
				s.Net.Block(s.Net.Host(id), s.Net.Host(id%3+1))
			}
		}
		publishFor("one way", 12)
		for id := 1; id <= 3; id++ {
			s.Net.Block(s.Net.Host(id), s.Net.Host(id%3+1))
			s.Net.Block(s.Net.Host(id%3+1), s.Net.Host(id))
		}
		publishFor("apart", 25)
		s.Mend()
		calls.Wait()

		seen := map[string]bool{} // the route's letter, and what its 503 has meant
		for _, r := range s.Read("q") {
			if said, failed := notStored.Load(string(r.Value)); said == true {
				s.T.Errorf("%q is stored, but its answer had not_stored", r.Value)
			} else if failed {
				seen[string(r.Value[:1])+" stored"] = true
			}
		}
		for value, said := range notStored.Range {
			if said == true {
				seen[fmt.Sprintf("%.1s not stored", value)] = true
			}
		}
		if len(seen) != 4 {
			s.T.Errorf("both routes must have had both kinds of 503: %v", seen)
		}
	})
}

func TestTakeMarksTheLastAttempt(t *testing.T) {
	withAPI(t, 1, `{"max_deliveries":4}`, func(s *apiRig) {
		s.publish(1, "", "job")
		for delivery := 1; delivery <= 4; delivery++ {
			j := s.take(1, "wait=30s", 1)[0]
			if j.LastAttempt != (delivery == 4) {
				s.T.Errorf("delivery %d of 4 has last_attempt %v", delivery, j.LastAttempt)
			}
			s.settle(1, "nack", j, `,"delay":"0"`, http.StatusOK)
		}
	})
}
