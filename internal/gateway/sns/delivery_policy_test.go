package sns

import (
	"fmt"
	"testing"
	"time"
)

func TestDelays(t *testing.T) {
	for backoff, growing := range map[string]string{"linear": "1s 5s 9s", "arithmetic": "1s 3s 9s", "exponential": "1s 3s 9s"} {
		p := retryPolicy{MinDelay: 1, MaxDelay: 9, Retries: 6, NoDelayRetries: 1, MinDelayRetries: 1, MaxDelayRetries: 1, Backoff: backoff}
		var delays []time.Duration
		for retry := range p.Retries {
			delays = append(delays, p.delay(retry+1))
		}
		if want := "[0s 1s " + growing + " 9s]"; fmt.Sprint(delays) != want || p.check() != nil {
			t.Errorf("%s: %v, want %s; %v", backoff, delays, want, p.check())
		}
	}
}
