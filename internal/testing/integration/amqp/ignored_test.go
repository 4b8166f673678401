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

func TestPriorityDoesNotReplaceTheSingleActiveConsumer(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"classic", "quorum"} {
		lines := make(chan string, 3)
		c := newClient(t, openNodeWithLog(t, nil, slog.NewTextHandler(logFilter{"x-priority", lines}, nil)), 0)
		c.declare("q", rabbit.Table{"x-single-active-consumer": true, "x-queue-type": kind})
		active := c.consume("active")
		c.consume("waiting")
		preferred, err := c.Consume("q", "preferred", false, false, false, false, rabbit.Table{"x-priority": 5})
		c.ok(err)
		if line := next(t, lines); !strings.Contains(line, "queue 'q'") || !strings.Contains(line, "consumer=preferred") {
			t.Errorf("%s: the warning is %s", kind, line)
		}
		c.send("A")
		c.ok(next(t, active).Ack(false))
		c.ok(c.Cancel("active", false))
		c.send("B")
		if d := next(t, preferred); string(d.Body) != "B" {
			t.Errorf("%s: the next consumer got %q", kind, d.Body)
		}
	}
}
