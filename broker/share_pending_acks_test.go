//go:build ci

package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/quota"
)

// A fetch that has to wait for an acknowledgement also gets the jobs that are published meanwhile.
func TestShareFetchTakesJobsAfterPendingAcks(t *testing.T) {
	for name, c := range map[string]struct {
		asked     int32
		storeTime time.Duration
		want      int
	}{
		"a fast write":            {asked: 10, storeTime: maxAckWait / 2, want: 3},
		"a stalled write":         {asked: 10, storeTime: 2 * maxAckWait, want: 2},
		"enough jobs are waiting": {asked: 2, storeTime: maxAckWait / 2, want: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := newTestNode(t)
				topic := node.topic("jobs", 1, nil)
				s := pipeServer(t, node, Config{})
				defer closeServer(t, s, node)
				producer := dialPipe(t, s)
				publish := func(values ...string) {
					response := producer.ask(produceRequest("jobs", 0, -1, testBatch(t, values...)))
					wantCode(t, "produce", producedPartition(t, response).ErrorCode, nil)
				}
				worker := &sharer{testClient: dialPipe(t, s), topic: topic.ID, member: "a"}
				worker.fetchSome(1) // the group begins at the end of the empty topic
				publish("x", "y")

				session := worker.sessionAt(s)
				limit(node, quota.RequestTime, 0.001)
				stored := session.acks.track(func(error) {})
				fetched := make(chan *kmsg.ShareFetchResponse, 1)
				go func() { fetched <- worker.fetch(c.asked) }()
				synctest.Wait()
				if answered := len(fetched) > 0; answered != (c.asked == 2) {
					t.Errorf("a fetch of %d jobs, with 2 waiting: answered at once is %v", c.asked, answered)
				}
				<-time.After(c.storeTime)
				publish("z")
				stored(nil)
				if got := acquired(t, <-fetched); len(got) != c.want {
					t.Errorf("the fetch got %v; want %d jobs", got, c.want)
				}
				if millis := worker.fetch(1).ThrottleMillis; millis != 0 {
					t.Errorf("the wait counted against the quota: the next fetch is throttled for %d ms", millis)
				}
				must(t, worker.nc.Close())
				must(t, producer.nc.Close())
			})
		})
	}
}
