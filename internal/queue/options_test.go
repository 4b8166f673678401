package queue

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
)

func TestBackoff(t *testing.T) {
	c := configs.ShareGroupConfig{BackoffMillis: 100, MaxBackoffMillis: 500}
	for policy, want := range map[string][5]int{
		"fixed": {100, 100, 100, 100, 100}, "linear": {100, 200, 300, 400, 500}, "exponential": {100, 200, 400, 500, 500},
	} {
		c.BackoffPolicy, c.BackoffJitter = policy, 0
		exact := backoffOf(&c)
		c.BackoffJitter = 0.5
		spread := backoffOf(&c)
		for i, ms := range want {
			most := time.Duration(ms) * time.Millisecond
			if got := exact(i + 1); got != most {
				t.Errorf("%s: %v after delivery %d, want %v", policy, got, i+1, most)
			}
			if got := spread(i + 1); got < most/2 || got > most {
				t.Errorf("%s: %v after delivery %d, with jitter", policy, got, i+1)
			}
		}
	}
	if backoffOf(&configs.ShareGroupConfig{}) != nil {
		t.Error("records are held back by default")
	}
}
