package share

import (
	"time"

	"pgregory.net/rapid"
)

// modelRemoval is what the model knows of the rules that remove records.
type modelRemoval struct {
	expires map[int64]time.Time // by offset
}

func (m *model) drawRemoval() {
	if m.removal.expires == nil {
		m.removal.expires = map[int64]time.Time{}
	}
	m.cfg.Expiry = Expiry{Headers: rapid.Bool().Draw(m.t, "expiry"), Drop: rapid.Bool().Draw(m.t, "drop expired")}
}

func (m *model) changeRemoval() {
	if rapid.IntRange(0, 5).Draw(m.t, "seldom") == 0 {
		m.drawRemoval()
		m.p.SetConfig(m.cfg)
	}
}

// limit gives the next record of a batch a time to live, or none.
func (m *model) limit(b *Read) {
	offset := int64(len(m.records))
	if ttl := rapid.SampledFrom([]time.Duration{0, 0, 20 * time.Second, time.Minute, 5 * time.Minute}).Draw(m.t, "ttl"); ttl > 0 {
		m.removal.expires[offset] = m.now.Add(ttl)
		b.Expiries = append(b.Expiries, Expiring{First: offset, Last: offset, At: m.now.Add(ttl).UnixMilli()})
	}
}

// expired reports whether a record must not wait any longer.
func (m *model) expired(offset int64) bool {
	at, expires := m.removal.expires[offset]
	return expires && m.cfg.Expiry.On() && !at.After(m.now) && !m.records[offset].redriven
}

// inTime checks that a record that is delivered has not expired.
func (m *model) inTime(offset int64) {
	if m.expired(offset) {
		m.t.Fatalf("offset %d is delivered %v after it has expired", offset, m.now.Sub(m.removal.expires[offset]))
	}
}

// expiries ends the expired records that wait, once the partition has seen them. The comparison of
// all records then shows if the partition has ended others, or not these.
func (m *model) expiries() {
	for offset := range m.p.End() {
		r := &m.records[offset]
		if r.status != Available || !m.expired(offset) {
			continue
		}
		if _, unseen := m.p.unseen.within(offset, offset); unseen && m.p.isAvailable(offset) {
			continue
		}
		if m.giveUp(offset); m.cfg.Expiry.Drop {
			r.status = Acknowledged
		}
		r.stored = false
		m.round = append(m.round, offset)
	}
}

func (m *model) checkRemoval() { m.expiries() }
