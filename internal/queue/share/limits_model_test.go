package share

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// modelRunning is what a caller of CountRunning knows.
type modelRunning struct {
	of   *runningKeys
	keys map[uint64]int64
}

// countRunning compares what CountRunning has reported with the locked records.
func (m *model) countRunning() {
	m.p.Tick(m.now)
	m.time()
	if m.running.of != m.p.runningKeys {
		m.running = modelRunning{m.p.runningKeys, map[uint64]int64{}}
	}
	complete := m.p.CountRunning(func(key uint64, n int64) { m.running.keys[key] += n })
	var locked, deleted [4]int64
	for offset, r := range m.records {
		if r.status != Acquired || r.key == 0 || !m.cfg.KeyLimits {
			continue
		}
		if locked[r.key]++; int64(offset) < m.log {
			deleted[r.key]++ // its key may never be read
		}
	}
	for key, want := range locked {
		if got := m.running.keys[uint64(key)]; got < 0 || got > want || complete && got < want-deleted[key] {
			m.t.Fatalf("%d records of key %d are counted as running, and %d are locked", got, key, want)
		}
	}
}

// dropDuplicates lets some records lose their claims. Only those that were never delivered may go.
func (m *model) dropDuplicates() {
	m.p.Tick(m.now)
	m.time()
	if len(m.records) == 0 {
		return
	}
	first := rapid.Int64Range(0, int64(len(m.records)-1)).Draw(m.t, "first")
	for offset := max(first, m.log); offset < m.p.NextClaim(first); offset++ {
		if m.p.MayBeDuplicate(offset) {
			m.t.Fatalf("offset %d is passed over", offset)
		}
	}
	var lost []int64
	for offset := first; offset < min(first+4, int64(len(m.records))); offset++ {
		if rapid.Bool().Draw(m.t, "wins") {
			continue
		}
		if lost = append(lost, offset); !m.p.MayBeDuplicate(offset) {
			continue
		}
		r := &m.records[offset]
		if r.status != Available || r.deliveries > 0 {
			m.t.Fatalf("offset %d may be a duplicate: %+v", offset, r)
		}
		r.status, r.stored, r.at, r.finishedDurably = Acknowledged, false, time.Time{}, true
		m.round = append(m.round, offset)
	}
	m.p.DropDuplicates(m.now, lost)
}

func TestRedrivenRecordIsNoDuplicate(t *testing.T) {
	now, stored := time.Now(), &Stored{}
	p := New(now, Config{MaxAcquired: 10}, State{})
	p.DropDuplicates(now, []int64{0, 1})
	p.BringBack(now, 1, 1, 0, nil)
	changes, _ := p.Flush()
	stored.Apply(changes)
	p = Restore(now, 0, Config{MaxAcquired: 10}, stored)
	if p.DropDuplicates(now, []int64{1}); p.Ready() != 1 || p.NextClaim(0) != 2 {
		t.Errorf("%d records are ready, and claims go on at %d", p.Ready(), p.NextClaim(0))
	}
}
