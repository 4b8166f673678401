//go:build ci

package broker

import (
	"maps"
	"testing"
	"testing/synctest"
)

// sessionAt returns the member's session at a server.
func (s *sharer) sessionAt(srv *Server) *shareSession {
	srv.shareSessions.mu.Lock()
	defer srv.shareSessions.mu.Unlock()
	return srv.shareSessions.mu.byKey[shareSessionKey{"workers", s.member}]
}

// A worker disconnects while its fetch waits for an acknowledgement to be stored. It never saw the next job, so
// another worker gets that job at once, as a first attempt.
func TestUnsentShareFetchKeepsNoJob(t *testing.T) {
	for name, publishedFirst := range map[string]bool{"published before the disconnect": true, "published after it": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := newTestNode(t)
				topic := node.topic("jobs", 1, nil)
				s := pipeServer(t, node, Config{})
				defer closeServer(t, s, node)
				other := &sharer{testClient: dialPipe(t, s), topic: topic.ID, member: "b"}
				publish := func() {
					response := other.ask(produceRequest("jobs", 0, -1, testBatch(t, "x")))
					wantCode(t, "produce", producedPartition(t, response).ErrorCode, nil)
					synctest.Wait()
				}
				worker := &sharer{testClient: dialPipe(t, s), topic: topic.ID, member: "a"}
				worker.fetchSome(1) // the group begins at the end of the empty topic

				worker.send(worker.fetchRequest(1))
				synctest.Wait()
				c := worker.sessionAt(s).conn
				c.mu.Lock()
				fetch := c.mu.first.shareFetch
				c.mu.Unlock()
				fetch.left.Add(1) // stands for an acknowledgement whose write is slow
				defer fetch.done(byCallback)
				if publishedFirst {
					publish()
				}
				must(t, worker.nc.Close())
				synctest.Wait()
				if !publishedFirst {
					publish()
				}
				if got := acquired(t, other.fetch(1)); !maps.Equal(got, map[int64]int16{0: 1}) {
					t.Errorf("the other worker got %v; want the first delivery of offset 0", got)
				}
				must(t, other.nc.Close())
			})
		})
	}
}
