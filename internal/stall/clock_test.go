package stall

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyLongGapsAreStalls(t *testing.T) {
	var c Clock
	began := time.Now()
	c.Beat(began)
	c.Beat(began.Add(tolerated))
	woken := began.Add(2*tolerated + time.Minute)
	before := c.Total(woken)
	c.Beat(woken)
	if after := c.Total(woken.Add(beatEvery)); before != time.Minute || after != time.Minute {
		t.Errorf("a stall of a minute counts as %v before the next beat, and as %v after it", before, after)
	}
}

func TestNoStallsBeforeAndAfterRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Clock
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c.Run(ctx)
		if total := c.Total(time.Now().Add(time.Hour)); total != 0 {
			t.Errorf("the stalls are %v", total)
		}
	})
}
