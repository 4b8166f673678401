//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// zoneTrip is the round-trip time between two nodes. Everything else takes almost no virtual time, so a duration
// divided by zoneTrip is the number of consecutive round trips.
const zoneTrip = 80 * time.Millisecond

// withZones runs three nodes that are far apart.
func withZones(t *testing.T, test func(*apiRig)) {
	t.Helper()
	static := map[string]string{ // empty: the product's default
		"share.coordinator.state.topic.num.partitions": "", "log.roll.ms": "", "log.wal.bytes": "",
	}
	simrig.Run(t, simtest.Config{Seed: 1, Nodes: 3, HTTP: true, Static: static}, func(r *simrig.Rig) {
		s := &apiRig{r, r.NewHTTPClient(1)}
		defer s.client.Close()
		for _, from := range s.three() {
			for _, to := range s.three() {
				s.Net.Slow(s.Net.Host(int(from.ID)), s.Net.Host(int(to.ID)), zoneTrip/2)
			}
		}
		test(s)
	})
}

func tripsSince(began time.Time) int { return int(time.Since(began) / zoneTrip) }

// leaderOf returns the node that leads a partition.
func (s *apiRig) leaderOf(topic string, partition int) int32 {
	local := s.Node(1).Local()
	return local.Leader(local.Image().Topic(topic).ID, int32(partition)).Node
}

// waitingTake starts a long poll, and lets it reach the leader. The channel gets the jobs of its response.
func (s *apiRig) waitingTake(node int32, name string) <-chan []job {
	taken := make(chan []job, 1)
	go func() {
		taken <- s.want(node, "POST /v1/queues/"+name+"/take?wait=15s&visibility=1h", "", http.StatusOK).Messages
	}()
	s.Pass(time.Second)
	return taken
}

func (s *apiRig) onlyJob(jobs []job) job {
	s.T.Helper()
	if len(jobs) != 1 || jobs[0].Deliveries != 1 {
		s.T.Fatalf("the take got %+v, want the first delivery of one job", jobs)
	}
	return jobs[0]
}

// roundTrips has the number of consecutive round trips between nodes for each step of a job.
type roundTrips struct{ take, ack, publishToWorker int }

// countTrips measures a queue for a publisher and a worker that both call the given node.
func (s *apiRig) countTrips(node int32, name string) (trips roundTrips) {
	publish := func() {
		s.want(node, fmt.Sprintf("POST /v1/topics/%s/messages?id=%d", name, time.Now().UnixNano()), "job", http.StatusOK)
	}
	ack := func(j job) {
		s.want(node, "POST /v1/queues/"+name+"/ack", fmt.Sprintf(`{"receipts":[%q]}`, j.Receipt), http.StatusOK)
	}
	publish()
	s.Pass(time.Second)
	began := time.Now()
	j := s.onlyJob(s.want(node, "POST /v1/queues/"+name+"/take", "", http.StatusOK).Messages)
	trips.take = tripsSince(began)

	s.Pass(time.Second)
	began = time.Now()
	ack(j)
	trips.ack = tripsSince(began)

	taken := s.waitingTake(node, name)
	began = time.Now()
	published := make(chan struct{})
	go func() {
		defer close(published)
		publish()
	}()
	jobs := <-taken
	trips.publishToWorker = tripsSince(began)
	<-published
	ack(s.onlyJob(jobs))
	return trips
}

func TestRoundTripsOfAJob(t *testing.T) {
	for name, spec := range map[string]string{"plain": `{}`, "deduplication": `{"dedup_window":"1h"}`} {
		t.Run(name, func(t *testing.T) {
			withZones(t, func(s *apiRig) {
				for i := range 6 { // by chance, one queue in three would have its state at its leader
					q := fmt.Sprint("q", i)
					s.want(1, "PUT /v1/queues/"+q, spec, http.StatusCreated)
					s.Pass(5 * time.Second)
					leader := s.leaderOf(q, 0)
					s.countTrips(leader, q) // loads the state, and creates the limiter's topic
					claim := 0              // round trips for the claim of the job's id
					if name == "deduplication" {
						claim = 1
						if s.leaderOf(queue.LimitsTopic, shard.PartitionOf(q, 3)) != leader {
							claim = 2
						}
					}
					atLeader := s.countTrips(leader, q)
					elsewhere := s.countTrips(leader%3+1, q)
					t.Logf("%s: at the leader %+v, at another node %+v", q, atLeader, elsewhere)
					if want := (roundTrips{1, 1, 2 + claim}); atLeader != want {
						t.Errorf("%s at its leader: %+v, want %+v", q, atLeader, want)
					}
					if want := (roundTrips{2, 2, 3 + claim}); elsewhere != want {
						t.Errorf("%s at another node: %+v, want %+v", q, elsewhere, want)
					}
				}
			})
		})
	}
}

func TestEachPartitionHasItsStateAtItsLeader(t *testing.T) {
	withZones(t, func(s *apiRig) {
		s.want(1, "PUT /v1/queues/q", `{"partitions":6}`, http.StatusCreated)
		image := s.Node(1).Local().Image()
		topic, states := image.Topic("q"), image.Topic(queue.StateTopic)
		if states == nil {
			t.Fatal("there is no topic for the state")
		}
		for number, p := range topic.Partitions {
			state := queue.StatePartitionOf(states, share.Key{Group: "q", Topic: topic.ID, Partition: int32(number)})
			if got := states.Partitions[state].PreferredLeader(); got != p.PreferredLeader() {
				t.Errorf("node %d leads partition %d, and node %d its state", p.PreferredLeader(), number, got)
			}
		}
	})
}

func TestAQueueIsCreatedWhileANodeIsDown(t *testing.T) {
	withZones(t, func(s *apiRig) {
		s.Node(3).Kill(crashfs.DropAll, true)
		s.Pass(5 * time.Second)
		s.want(1, "PUT /v1/queues/q", `{}`, http.StatusCreated)
		s.publish(1, "", "A")
		s.settle(2, "ack", s.take(2, "wait=10s", 1)[0], "", http.StatusOK)
	})
}

// The leader wakes a take for a record that is not committed yet. Whatever becomes of that record, the take must get
// exactly the job that the log finally has.
func TestATakeThatIsWokenBeforeTheCommit(t *testing.T) {
	for name, c := range map[string]struct {
		query string
		fault func(s *apiRig, leader *simtest.Node)
	}{
		"the job is delayed": {query: "delay=3s"},
		"the followers' disks hang for a moment": {fault: func(s *apiRig, leader *simtest.Node) {
			for _, n := range s.three() {
				if n != leader {
					n.Disk().Hang()
				}
			}
			s.Pass(600 * time.Millisecond)
			s.Must(s.Heal())
		}},
		"the leader's disk hangs for good": {fault: func(_ *apiRig, leader *simtest.Node) { leader.Disk().Hang() }},
		"the leader loses power": {fault: func(s *apiRig, leader *simtest.Node) {
			s.Pass(zoneTrip * 3 / 4) // the followers have the record, and the take is on its way
			leader.Kill(crashfs.DropAll, true)
		}},
		"the leader stops": {fault: func(s *apiRig, leader *simtest.Node) {
			s.Pass(zoneTrip * 3 / 4)
			s.Must(leader.Stop())
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withZones(t, func(s *apiRig) {
				s.want(1, "PUT /v1/queues/q", `{}`, http.StatusCreated)
				s.Pass(5 * time.Second)
				leader := s.LeaderOf("q")
				other := leader.ID%3 + 1
				taken := s.waitingTake(other, "q")
				published := make(chan struct{})
				go func() {
					defer close(published)
					s.Pass(time.Millisecond) // the disks fail first
					// The response may be lost with the leader.
					_, _ = s.client.Call(s.T.Context(), leader.ID, http.MethodPost, "/v1/topics/q/messages?"+c.query, []byte("A"), nil)
				}()
				began := time.Now()
				if c.fault != nil {
					c.fault(s, leader)
				}
				j := s.onlyJob(<-taken)
				if waited := time.Since(began); c.query != "" && waited < 3*time.Second {
					t.Errorf("the delayed job came after %v", waited)
				}
				s.settle(other, "ack", j, "", http.StatusOK)
				s.Mend()
				<-published
				s.take(other, "wait=2s", 0)
			})
		})
	}
}
