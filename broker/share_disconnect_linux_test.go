//go:build ci

package broker

import (
	"io"
	"maps"
	"net"
	"testing"
)

// The reader cannot see the end of the connection while it waits for an acknowledgement. The fetch must
// take no job for a worker that has left by then.
func TestShareFetchTakesNoJobAfterClientHasClosed(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	other := &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
	worker := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	wantCode(t, "produce", producedPartition(t, other.ask(produceRequest("jobs", 0, -1, testBatch(t, "x", "y")))).ErrorCode, nil)
	worker.fetchSome(1)
	worker.fetch(0, accept(0, 0))
	stored := worker.sessionAt(s).acks.track(func(error) {})
	defer stored(nil)

	s.shareSessions.mu.Lock() // so that the fetch begins only after the client has closed
	worker.send(worker.fetchRequest(10))
	err := worker.nc.(*net.TCPConn).CloseWrite()
	s.shareSessions.mu.Unlock()
	must(t, err)
	_, err = io.Copy(io.Discard, worker.nc) // until the broker has closed too
	must(t, err)
	if got := other.fetchSome(1); !maps.Equal(got, map[int64]int16{1: 1}) {
		t.Errorf("the other worker got %v; want the first delivery of offset 1", got)
	}
}
