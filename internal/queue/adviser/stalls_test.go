package adviser

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
)

func TestStallIsLoggedAtItsStartAndItsEnd(t *testing.T) {
	var log strings.Builder
	a := &Adviser{host: host.New(nil, slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))}
	var before []queuewire.Stall
	for _, now := range [][]queuewire.Stall{nil, {{Topic: "emails", Reason: "first"}}, {{Topic: "emails", Reason: "later"}}, nil, nil} {
		a.logStalls("senders", before, now)
		before = now
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(lines) != 2 || !strings.Contains(lines[0], `"a queue is stalled" topic=emails group=senders`) || !strings.Contains(lines[1], "no longer") {
		t.Errorf("the log is:\n%s", &log)
	}
}
