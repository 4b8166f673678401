package gateway

import (
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/wait"
)

func TestStrangersMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &HTTPServer{Logger: slog.New(slog.DiscardHandler), Room: func() int { return 2 }}
		connect := func() *countedConn {
			c := &countedConn{}
			s.countConnection(c, http.StateNew)
			return c
		}
		user, silent := connect(), connect()
		s.strangers.Remove(user)
		wait.For(t.Context(), loginGrace)
		if next := connect(); next.closed || user.closed || !silent.closed {
			t.Errorf("closed: the new one %v, the user's %v, the silent one %v", next.closed, user.closed, silent.closed)
		}
	})
}
