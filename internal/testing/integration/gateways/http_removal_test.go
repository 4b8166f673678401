//go:build ci || processes

package gateways_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// takeFrom takes all jobs of a queue, and checks their values.
func (s *apiRig) takeFrom(queue, values string) []job {
	s.T.Helper()
	jobs := s.want(1, "POST /v1/queues/"+queue+"/take?max=100&wait=1s", "", http.StatusOK).Messages
	var got []string
	for _, j := range jobs {
		got = append(got, *j.Value)
	}
	if strings.Join(got, " ") != values {
		s.T.Fatalf("queue %s has the jobs %q; want %q", queue, got, values)
	}
	return jobs
}

func (j *job) header(name string) string {
	for _, h := range j.Headers {
		if h.Key == name {
			return h.Value
		}
	}
	return ""
}

func (s *apiRig) wantRemoved(queue string, want queuewire.Removed) {
	s.T.Helper()
	var got struct{ Removed queuewire.Removed }
	if _, err := s.client.Call(s.T.Context(), 1, "GET", "/v1/queues/"+queue, nil, &got); err != nil || got.Removed != want {
		s.T.Errorf("queue %s has removed %+v, %v; want %+v", queue, got.Removed, err, want)
	}
}

func (s *apiRig) restart() {
	s.T.Helper()
	s.Node(1).Kill(crashfs.DropAll, true)
	s.client.Close()
	s.Mend()
	s.Pass(2 * time.Second)
}

// Nobody asks for q after the restart. Its dead letters are read from their topic.
func TestJobsExpireAfterRestartWithoutWorkers(t *testing.T) {
	withAPI(t, 1, `{"ttl":"2m","ttl_headers":true}`, func(s *apiRig) {
		s.publish(1, "", "queue's")
		s.publish(1, "ttl=1m", "own")
		s.want(1, "POST /v1/topics/q/messages?header=fanfold.ttl:soon", "", http.StatusBadRequest)
		s.restart()
		s.takeFrom("dlq.q", "")
		s.Pass(time.Minute)
		if j := s.takeFrom("dlq.q", "own")[0]; j.header(queuewire.DeadMessage) != "The job has expired." {
			s.T.Errorf("the dead letter is %+v", j)
		}
		s.Pass(time.Minute)
		s.wantRemoved("q", queuewire.Removed{Expired: 2})
		s.want(1, "POST /v1/queues/q/redrive", "", http.StatusOK)
		s.restart()
		s.takeFrom("q", "queue's own")
	})
}

func TestFullQueueRefuses(t *testing.T) {
	withAPI(t, 1, `{"max_length":"2,10B"}`, func(s *apiRig) {
		refused := func(value, why string) {
			s.T.Helper()
			if a := s.want(1, "POST /v1/topics/q/messages", value, http.StatusTooManyRequests); a.Code != "queue_full" || !strings.Contains(a.Detail, why) {
				s.T.Errorf("the refusal is %+v", a)
			}
		}
		s.publish(1, "", "123456")
		refused("12345", "6 bytes waiting, and may have 10")
		results := s.want(1, "POST /v1/topics/q/batch", `{"messages":[{"value":"a"},{"value":"b"},{"value":"c"}]}`, http.StatusMultiStatus).Results
		if !results[0].OK || results[1].OK || results[2].Error.Code != "queue_full" {
			s.T.Errorf("the results are %+v", results)
		}
		s.restart()
		refused("b", "2 jobs waiting, and may have 2")
		s.take(1, "", 1)
		s.publish(1, "", "123456789")
		refused("", "2 jobs")
		s.want(1, "PUT /v1/queues/q", `{"max_length":"none"}`, http.StatusOK)
		s.publish(1, "", "more")
		s.want(1, "PUT /v1/queues/q", `{"max_length":"10k"}`, http.StatusBadRequest)
	})
}

func TestFullQueueDropsItsOldestJob(t *testing.T) {
	withAPI(t, 1, `{"max_length":"2","overflow":"drop-oldest"}`, func(s *apiRig) {
		if a := s.publish(1, "ttl=1h", "a"); !strings.Contains(a.Warning, "ignores the time to live") {
			s.T.Errorf("the answer is %+v", a)
		}
		held := s.take(1, "", 1)[0]
		for _, value := range []string{"b", "c", "d", "e"} {
			s.publish(1, "", value)
		}
		s.Pass(time.Second)
		s.takeFrom("dlq.q", "b c")
		s.settle(1, "ack", held, "", http.StatusOK)
		s.takeFrom("q", "d e")
		s.wantRemoved("q", queuewire.Removed{Overflowed: 2})
	})
}

// A rejected job waits in another queue, and comes back from there. That cycle goes on.
func TestRetriesThroughAnotherQueue(t *testing.T) {
	withAPI(t, 1, `{"ttl_headers":true}`, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/q", `{"dead_letter_queue":"wait"}`, http.StatusBadRequest)
		s.want(1, "PUT /v1/queues/wait", `{"ttl":"10s","dead_letter_queue":"q"}`, http.StatusCreated)
		s.want(1, "PUT /v1/queues/q", `{"dead_letter_queue":"wait"}`, http.StatusOK)
		s.publish(1, "header=ce_id:7&ttl=5s&delay=1s", "job")
		j := s.take(1, "wait=5s", 1)[0]
		for range 3 {
			s.settle(1, "reject", j, "", http.StatusOK)
			s.take(1, "wait=9s", 0)
			j = s.take(1, "wait=1500ms", 1)[0]
		}
		var trail queuewire.Trail
		must(s.T, json.Unmarshal([]byte(j.header(queuewire.DeadTrail)), &trail))
		way := fmt.Sprint(trail.First.Topic, trail.First.Offset, " ", trail.Deliveries)
		for _, stay := range trail.Queues {
			way += fmt.Sprint(" ", stay.Topic, " ", stay.Cause, stay.Count)
		}
		if way != "q0 3 wait expired3 q rejected3" || j.header("ce_id") != "7" || j.header(queuewire.HeaderTTL) != "" {
			s.T.Errorf("the job has come the way %q: %+v", way, j)
		}
		s.want(1, "DELETE /v1/queues/wait?topics=true", "", http.StatusConflict)
		s.want(1, "PUT /v1/queues/q", `{"dead_letter_topic":"dlq.q"}`, http.StatusOK)
		s.want(1, "DELETE /v1/queues/wait?topics=true", "", http.StatusOK)
		s.settle(1, "reject", j, "", http.StatusOK)
		s.takeFrom("dlq.q", "job")
	})
}

func TestCycleWithoutWorkersEnds(t *testing.T) {
	for rule, want := range map[string]queuewire.Removed{
		`"ttl":"1ms"`: {Expired: 2, Dropped: 1},
		`"max_length":"0","overflow":"drop-oldest"`: {Overflowed: 2, Dropped: 1},
	} {
		withAPI(t, 1, "{"+rule+"}", func(s *apiRig) {
			s.want(1, "PUT /v1/queues/other", "{"+rule+`,"dead_letter_queue":"q"}`, http.StatusCreated)
			s.want(1, "PUT /v1/queues/q", `{"dead_letter_queue":"other"}`, http.StatusOK)
			s.publish(1, "", "job")
			s.Pass(10 * time.Second)
			s.wantRemoved("q", want)
		})
	}
}

func TestRedriveFromASharedQueue(t *testing.T) {
	withAPI(t, 1, `{}`, func(s *apiRig) {
		for _, name := range []string{"a", "b"} {
			s.want(1, "PUT /v1/queues/"+name, `{"ttl_headers":true,"dead_letter_queue":"q"}`, http.StatusCreated)
			s.want(1, "POST /v1/topics/"+name+"/messages?ttl=1s", "of-"+name, http.StatusOK)
		}
		s.Pass(2 * time.Second)
		s.want(1, "POST /v1/queues/a/redrive", "", http.StatusOK)
		s.takeFrom("a", "of-a")
		s.takeFrom("q", "of-b")
	})
}

// Jobs that wait for a limit expire, and a duplicate takes no room.
func TestRemovalWithOtherFeatures(t *testing.T) {
	spec := `{"ttl":"30s","max_length":"3,1KiB","overflow":"drop-oldest","priorities":true,"fair":true,"order_by_key":true,"configs":{` +
		`"fanfold.limit.key.rate":"1/1h","fanfold.limit.rate":"1/1h","fanfold.dedup.window.ms":"60000"}}`
	withAPI(t, 1, spec, func(s *apiRig) {
		for _, id := range []string{"a", "b", "c", "c", "c", "d"} {
			s.publish(1, "key=k&header=fanfold.id:"+id, id)
		}
		s.Pass(time.Second)
		s.takeFrom("dlq.q", "a")
		s.settle(1, "ack", s.takeFrom("q", "b")[0], "", http.StatusOK)
		s.takeFrom("q", "")
		s.restart()
		s.Pass(30 * time.Second)
		s.wantRemoved("q", queuewire.Removed{Expired: 2})
	})
}
