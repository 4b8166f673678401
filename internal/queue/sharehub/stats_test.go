package sharehub

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Queues that are gone leave no counters, which would take the room of later ones.
func TestCountersOfQueuesThatAreGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, l := deadLetterHub(t, &testStore{}, nil), newTestLog(t)
		defer hub.Close()
		deleted := false
		hub.cfg.QueueDeleted = func(Queue) bool { return deleted }
		load := func(group string) share.Key {
			p, err := hub.Partition(share.Key{Group: group}, l)
			if err != nil {
				t.Fatal(err)
			}
			<-p.loaded
			p.counters.Refused++
			return p.key
		}
		want := func(when string, queues int, refused int64) {
			t.Helper()
			if all, gone := hub.Stats(false); len(all) != queues || all[Queue{Group: "stays"}] == nil || gone.Refused != refused {
				t.Errorf("%s: %d queues have stats, and those that are gone have counted %d", when, len(all), gone.Refused)
			}
		}
		load("stays")
		hub.Reset(load("moves"))
		want("after a partition has left", 2, 0)
		hub.Advance(countersKept + time.Second)
		want("an hour later", 1, 1)

		deleted = true
		for i := range 2 * hub.cfg.MaxPartitions {
			hub.Advance(2 * time.Second)
			hub.Reset(load(fmt.Sprint("deleted-", i)))
		}
		want("after their topic was deleted", 1, 1+2*int64(hub.cfg.MaxPartitions))
	})
}
