//go:build ci

package client_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// linkDelay is the one-way delay between the nodes of a lateFetch.
const linkDelay = 6 * time.Millisecond

// lateFetch is a share fetch that reaches the leader while a job is being replicated.
type lateFetch struct {
	cluster *simtest.Cluster
	leader  int32
	stored  chan time.Time // when the publisher got its confirmation
	jobs    chan int       // the number of jobs in the response
}

func startLateFetch(t *testing.T, job client.Message) *lateFetch {
	t.Helper()
	cluster, publisher := startCluster(t, "jobs", 1)
	must(t, publisher.CreateQueue(t.Context(), "jobs", client.QueueOptions{}))
	node := cluster.Node(1).Local()
	topic := node.Image().Topic("jobs").ID
	f := &lateFetch{cluster: cluster, leader: node.Leader(topic, 0).Node, stored: make(chan time.Time, 1), jobs: make(chan int, 1)}
	worker := cluster.NewClient(3)
	t.Cleanup(worker.Close)
	fetch := func(epoch int32) (jobs int) {
		req := kmsg.NewPtrShareFetchRequest()
		req.SetVersion(2)
		req.GroupID = new("jobs")
		req.MemberID = new("worker")
		req.ShareSessionEpoch = epoch
		req.MaxWaitMillis = 1000
		req.MaxBytes = 1 << 20
		req.MaxRecords = 10
		queuewire.SelfPaced(&req.UnknownTags)
		req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
		resp, err := worker.Ask(t.Context(), f.leader, req, patience)
		if err != nil {
			t.Error(err)
			return 0
		}
		for _, topic := range resp.(*kmsg.ShareFetchResponse).Topics {
			jobs += len(topic.Partitions[0].AcquiredRecords)
		}
		return jobs
	}
	publish(t, publisher, "jobs", "opens the connections")
	if jobs := fetch(0); jobs != 1 {
		t.Fatalf("the first fetch got %d jobs", jobs)
	}
	for from := 1; from <= 3; from++ {
		for to := 1; to <= 3; to++ {
			cluster.Net.Slow(cluster.Net.Host(from), cluster.Net.Host(to), linkDelay)
		}
	}
	wait.For(t.Context(), time.Second) // in virtual time, so that nothing else is being replicated
	go func() {
		if err := publisher.Publish(t.Context(), job); err != nil {
			t.Error(err)
		}
		f.stored <- time.Now()
	}()
	wait.For(t.Context(), linkDelay/3)
	go func() { f.jobs <- fetch(1) }()
	return f
}

func TestLeaderIsConfirmedWhileTheJobIsReplicated(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		f := startLateFetch(t, client.Message{Topic: "jobs"})
		jobs := <-f.jobs
		delivered := time.Now()
		if after := delivered.Sub(<-f.stored); jobs != 1 || after > linkDelay {
			t.Errorf("%d jobs were delivered %s after the publisher's confirmation", jobs, after)
		}
	})
}

// The job becomes due when the leader is cut off, and before it has noticed that.
func TestEarlyConfirmationOfTheLeaderExpires(t *testing.T) {
	for name, cutOff := range map[string]bool{"connected": false, "cut off": true} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				f := startLateFetch(t, client.Message{Topic: "jobs", Delay: 150 * time.Millisecond})
				<-f.stored
				wait.For(t.Context(), 50*time.Millisecond)
				for node := 1; node <= 3 && cutOff; node++ {
					f.cluster.Net.Block(f.cluster.Net.Host(int(f.leader)), f.cluster.Net.Host(node))
				}
				if jobs := <-f.jobs; (jobs == 0) != cutOff {
					t.Errorf("the leader has delivered %d jobs", jobs)
				}
				f.cluster.Net.HealAll()
			})
		})
	}
}
