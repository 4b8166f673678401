package setting

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestRetryFor(t *testing.T) {
	type values = map[string]string
	has := values{Backoff: "1000", MaxBackoff: "3600000", BackoffPolicy: "exponential", BackoffJitter: "0.2"}
	for _, c := range []struct {
		period      time.Duration
		asked       values
		limit, text string
	}{
		{8 * time.Hour, values{}, "22", ""},
		{time.Millisecond, values{}, "2", ""},
		{15 * time.Second, values{BackoffJitter: "0"}, "5", ""},
		{15 * time.Second, values{}, "6", ""},
		{time.Minute, values{BackoffPolicy: "fixed", BackoffJitter: "0.5"}, "121", ""},
		{10 * time.Second, values{BackoffPolicy: "linear", BackoffJitter: "0"}, "5", ""},
		{32766 * time.Second, values{MaxBackoff: "1000", BackoffJitter: "0"}, "32767", ""},
		{32767 * time.Second, values{MaxBackoff: "1000", BackoffJitter: "0"}, "", "at most 32767 attempts"},
		{time.Hour, values{Backoff: "0"}, "", "no backoff"},
		{time.Hour, values{BackoffJitter: "1"}, "", "jitter"},
		{time.Hour, values{Deliveries: "3"}, "3", "cannot be set together"},
		{8 * time.Hour, values{TTL: "60000"}, "22", "expire after 1m"},
	} {
		change := Change{Asked: c.asked, Has: func(name string) string { return has[name] }}
		notes, err := change.RetryFor(c.period.Milliseconds(), math.MaxInt16)
		text := strings.Join(notes, "; ")
		if err != nil {
			text = err.Error()
		}
		if c.asked[Deliveries] != c.limit || !strings.Contains(text, c.text) || c.text == "" && text != "" {
			t.Errorf("%v: got %v and %q, want the limit %q and %q", c.period, c.asked, text, c.limit, c.text)
		}
	}
}
