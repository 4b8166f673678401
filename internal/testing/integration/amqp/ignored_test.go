//go:build ci

package amqp_test

import (
	"log/slog"
	"strings"
	"testing"

	rabbit "github.com/rabbitmq/amqp091-go"
)

func TestIgnoredArgumentsAreLogged(t *testing.T) {
	t.Parallel()
	for _, exists := range []bool{false, true} {
		lines := make(chan string, 2)
		c := newClient(t, openNodeWithLog(t, nil, slog.NewTextHandler(logFilter{"no effect", lines}, nil)), 0)
		if exists {
			c.declare("q", nil)
		}
		c.declare("q", rabbit.Table{"x-delayed-retry-type": "all", "x-delayed-retry-min": 60000})
		line := next(t, lines)
		for _, want := range []string{"queue 'q'", "x-delayed-retry-type, x-delayed-retry-min;", "--backoff"} {
			if !strings.Contains(line, want) {
				t.Errorf("want %q in %s", want, line)
			}
		}
	}
}
