package share

import (
	"time"

	"pgregory.net/rapid"
)

// modelRemoval is what the model knows of the rules that remove records.
type modelRemoval struct {
	expires map[int64]time.Time // by offset
	bytes   map[int64]int64
}

func (m *model) drawRemoval() {
	if m.removal.expires == nil {
		m.removal = modelRemoval{map[int64]time.Time{}, map[int64]int64{}}
	}
	m.cfg.Expiry = Expiry{Headers: rapid.Bool().Draw(m.t, "expiry"), Drop: rapid.Bool().Draw(m.t, "drop expired")}
	m.cfg.Length = rapid.SampledFrom([]Length{
		{}, {}, {true, 5, NoLimit, true}, {true, 0, NoLimit, true}, {true, NoLimit, 40, true}, {true, 12, 70, true}, {true, 5, 40, false},
	}).Draw(m.t, "length")
}

func (m *model) changeRemoval() {
	if rapid.IntRange(0, 5).Draw(m.t, "seldom") == 0 {
		m.drawRemoval()
		m.p.SetConfig(m.cfg)
	}
}

// limit gives the next record of a batch a size, and perhaps a time to live.
func (m *model) limit(b *Read) {
	offset := int64(len(m.records))
	m.removal.bytes[offset] = rapid.Int64Range(0, 15).Draw(m.t, "bytes")
	b.Sizes = append(b.Sizes, Sized{offset, m.removal.bytes[offset]})
	if ttl := rapid.SampledFrom([]time.Duration{0, 0, 20 * time.Second, time.Minute, 5 * time.Minute}).Draw(m.t, "ttl"); ttl > 0 {
		m.removal.expires[offset] = m.now.Add(ttl)
		b.Expiries = append(b.Expiries, Expiring{First: offset, Last: offset, At: m.now.Add(ttl).UnixMilli()})
	}
}

// expired reports whether a record must not wait any longer.
func (m *model) expired(offset int64) bool {
	at, expires := m.removal.expires[offset]
	return expires && m.cfg.Expiry.On() && !at.After(m.now) && !m.records[offset].redriven && !m.records[offset].rescheduled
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

// length returns how many records wait, and their bytes.
func (m *model) length() (records, bytes int64) {
	for offset := range m.p.End() {
		if m.records[offset].status == Available {
			records, bytes = records+1, bytes+m.removal.bytes[offset]
		}
	}
	return records, bytes
}

func (m *model) allSeen() bool { return m.p.firstUnseen().first >= m.p.End() }

// trim removes the oldest records that wait, one by one, while they are too many.
func (m *model) trim() {
	limit := m.cfg.Length
	for offset := int64(0); offset < m.p.End() && limit.DropOldest && m.allSeen(); offset++ {
		r := &m.records[offset]
		if records, bytes := m.length(); r.status == Available && !r.redriven && (records > limit.Records || bytes > limit.Bytes) {
			m.giveUp(offset)
			r.stored = false
			m.round = append(m.round, offset)
		}
	}
	m.p.Trim(m.now)
}

func (m *model) checkRemoval() {
	if m.expiries(); !m.cfg.Length.CountsBytes() || !m.allSeen() {
		return
	}
	records, bytes := m.p.Length()
	if wantRecords, wantBytes := m.length(); records != wantRecords || bytes != wantBytes {
		m.t.Fatalf("%d records with %d bytes wait, want %d with %d", records, bytes, wantRecords, wantBytes)
	}
}
