//go:build ci

package amqp_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/amqp/management"
)

// manage calls the management API of node 1, and checks that the answer has a text.
func (s simulation) manage(health management.Node, method, path, body, want string) (status int) {
	s.t.Helper()
	n, w := s.Node(1), httptest.NewRecorder()
	api := management.New(n.Exchanges(), n.Queues(), management.Config{Node: health, Anonymous: gateway.Everybody, Log: slog.New(slog.DiscardHandler)})
	api.ServeHTTP(w, httptest.NewRequestWithContext(s.t.Context(), method, "http://localhost/api/"+path, strings.NewReader(body)))
	if !strings.Contains(w.Body.String(), want) {
		s.t.Errorf("%s: %d %s; want %s", path, w.Code, w.Body, want)
	}
	return w.Code
}

type withFullDisk struct{ management.Node }

func (withFullDisk) Full() error { return errors.New("a disk is full") }

func TestHealthChecksFail(t *testing.T) {
	simulate(t, func(s simulation) {
		n := s.Node(1).Local()
		s.at(1).declare("q", nil)
		s.manage(withFullDisk{n}, "GET", "health/checks/alarms", "", "a disk is full")
		s.manage(n, "GET", "health/checks/node-is-quorum-critical", "", `"ok"`)
		s.cutOff(3)
		s.pass(20 * time.Second)
		s.manage(n, "GET", "health/checks/node-is-quorum-critical", "", "no majority")
		s.manage(n, "GET", "aliveness-test/%2F", "", `"ok"`)
		s.cutOff(2)
		s.pass(20 * time.Second)
		s.manage(n, "GET", "aliveness-test/%2F", "", `"failed"`)
	})
}

func TestDetailsOfOtherNodes(t *testing.T) {
	simulate(t, func(s simulation) {
		n, c := s.Node(1).Local(), s.at(3)
		s.at(2)
		c.ok(c.Qos(7, 0, false))
		c.ok(errOf(c.QueueDeclare("mine", false, false, true, false, nil)))
		c.declare("q", nil)
		s.manage(n, "GET", "channels/"+c.conn.LocalAddr().String()+"%20(1)", "", `"node":"3","number":1,"prefetch_count":7`)
		s.manage(n, "GET", "queues/%2F/mine", "", `"node":"3"`)
		s.manage(n, "GET", "queues/%2F/q", "", fmt.Sprintf(`"node":"%d"`, s.leaderOf("q")))
		s.manage(n, "GET", "overview", "", `"connections":2,"channels":2`)
		s.manage(n, "GET", "overview", "", `{"node":"2","protocol":"amqp"`)
		s.manage(n, "GET", "nodes/3", "", `"running":true,"sockets_used":1`)
		s.cutOff(3)
		s.pass(20 * time.Second)
		s.manage(n, "GET", "nodes/3", "", `{"name":"3","running":false,"type":"disc"}`)
	})
}

func TestTheConnectionsOfAUserAreClosedOnAllNodes(t *testing.T) {
	simulate(t, func(s simulation) {
		n := s.Node(1).Local()
		closeAll := func(user string, want int) {
			if status := s.manage(n, "DELETE", "connections/username/"+user, "", ""); status != want {
				s.t.Fatalf("closing the connections of %s returns %d, want %d", user, status, want)
			}
		}
		connect := func(nodes ...int) (closed []chan *rabbit.Error) {
			for _, id := range nodes {
				closed = append(closed, s.at(id).conn.NotifyClose(make(chan *rabbit.Error, 1)))
			}
			return closed
		}
		wantClosed := func(all []chan *rabbit.Error) {
			for _, closed := range all {
				if e := next(s.t, closed); e.Code != rabbit.ConnectionForced {
					s.t.Errorf("a connection is closed with %v", e)
				}
			}
		}

		all := connect(1, 2, 3, 3)
		closeAll("other", http.StatusNoContent)
		s.manage(n, "GET", "connections/username/other", "", "[]")
		s.manage(n, "GET", "connections/username/guest?page=1", "", `"total_count":4`)
		closeAll("guest", http.StatusNoContent)
		wantClosed(all)

		all = connect(1, 2)
		s.cutOff(3)
		closeAll("guest", http.StatusServiceUnavailable)
		wantClosed(all)
	})
}
