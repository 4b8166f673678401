package sharehub

import (
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/queue/share"
)

func TestWhenAQueueMostlyFails(t *testing.T) {
	succeed := func(n int) string { return strings.Repeat("+", n) }
	fail := func(n int) string { return strings.Repeat("-", n) }
	for name, c := range map[string]struct {
		attempts string
		retrying int64
		want     bool
	}{
		"all jobs of a new queue fail":             {fail(5), 5, true},
		"an outage after many successes":           {succeed(100_000) + fail(80), 80, true},
		"four of five jobs fail":                   {strings.Repeat("----+", 100), 400, true},
		"a new leader finds a failed backlog":      {"", 100_000, true},
		"the first few jobs fail":                  {fail(40), 4, false},
		"a few jobs keep failing in a quiet queue": {succeed(1000) + fail(10*15), 10, false},
		"a busy queue has many long backoffs":      {strings.Repeat(succeed(19)+"-", 5000), 5000, false},
		"the outage is over":                       {fail(1000) + succeed(80), 920, false},
	} {
		var m recentMeter
		for _, attempt := range c.attempts {
			if attempt == '+' {
				m.add(&share.Counters{Accepted: 1})
			} else {
				m.add(&share.Counters{Released: 1})
			}
		}
		if got := m.read().MostlyFails(c.retrying); got != c.want {
			t.Errorf("%s: got %t from %+v", name, got, m.read())
		}
	}
}
