package sharehub

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// recentMeter records the facts of a queuewire.Recent. Partition.mu guards it.
type recentMeter struct {
	// Both counts shrink in proportion when their sum exceeds queuewire.RecentAttempts, so older attempts fade.
	succeeded, failed float64
	lastDeath         time.Time
}

func (m *recentMeter) add(c *share.Counters) {
	m.succeeded += float64(c.Accepted)
	m.failed += float64(c.Released + c.Rejected + c.TimedOut + c.Overran)
	if sum := m.succeeded + m.failed; sum > queuewire.RecentAttempts {
		m.succeeded *= queuewire.RecentAttempts / sum
		m.failed = queuewire.RecentAttempts - m.succeeded
	}
	if c.Died > 0 {
		m.lastDeath = time.Now()
	}
}

// rounded returns a copy with whole counts, which stops changing once the last failure has faded.
func (m *recentMeter) rounded() recentMeter {
	return recentMeter{succeeded: math.Round(m.succeeded), failed: math.Round(m.failed), lastDeath: m.lastDeath}
}

func (m *recentMeter) read() queuewire.Recent {
	return queuewire.Recent{
		Succeeded: int64(math.Round(m.succeeded)),
		Failed:    int64(math.Round(m.failed)),
		Died:      !m.lastDeath.IsZero() && time.Since(m.lastDeath) < queuewire.DyingFor,
	}
}
