//go:build ci

package replication

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/replication/internal/detector"
)

// Time in which this process was held up does not count against its disk.
func TestTimeWithoutDelays(t *testing.T) {
	l := newLiveness(time.Now)
	began := l.opened
	l.tick(began, func(int32) bool { return false })
	l.tick(began.Add(detector.Interval+2*time.Second), func(int32) bool { return false })
	if ran := l.ran(began.Add(3 * time.Second)); ran != time.Second {
		t.Errorf("of 3 s, 2 of them held up, it ran for %v", ran)
	}
}
