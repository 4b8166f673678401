package records

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// A Meter counts records and their bytes. Another goroutine may read it to show progress.
type Meter struct {
	records, bytes atomic.Int64
	started        time.Time
}

func newMeter() *Meter { return &Meter{started: time.Now()} }

func (m *Meter) add(bytes int) {
	m.records.Add(1)
	m.bytes.Add(int64(bytes))
}

// pace returns records and bytes a second since the start.
func (m *Meter) pace() (records, bytes float64) {
	seconds := max(time.Since(m.started).Seconds(), 1e-9)
	return float64(m.records.Load()) / seconds, float64(m.bytes.Load()) / seconds
}

// Line returns the progress as one line of text that begins with verb.
func (m *Meter) Line(verb string) string {
	records, bytes := m.pace()
	return fmt.Sprintf("%s %s (%s) in %s: %s records/s, %s/s", verb, units.Plural(m.records.Load(), "record"), units.FormatBytes(m.bytes.Load()),
		units.FormatElapsed(time.Since(m.started)), units.FormatCount(int64(records)), units.FormatBytes(int64(bytes)))
}
