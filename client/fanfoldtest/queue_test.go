//go:build ci

package fanfoldtest

import (
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
)

// The next message of a key is blocked until the acknowledgement of the one before is stored. For
// that moment nothing is ready or locked, but the group is neither done nor idle.
func TestBlockedMessagesCount(t *testing.T) {
	for _, c := range []struct {
		name               string
		delayed            int64
		unfinished, active int64
	}{
		{"behind an acknowledgement", 0, 2, 2},
		{"behind a delayed message", 1, 3, 0},
	} {
		none := new(int64(0))
		p := &admin.QueuePartition{Ready: none, Locked: none, Dying: none, Delayed: &c.delayed, Blocked: new(int64(2))}
		if got := sum(unfinished(p)); got != c.unfinished {
			t.Errorf("%s: AwaitDone waits for %d messages, not %d", c.name, got, c.unfinished)
		}
		if got := sum(active(p)); got != c.active {
			t.Errorf("%s: AwaitIdle waits for %d messages, not %d", c.name, got, c.active)
		}
	}
}

func sum(counts []*int64) (all int64) {
	for _, n := range counts {
		all += *n
	}
	return all
}
