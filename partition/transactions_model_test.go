package partition

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/log"
)

// modelRecord is what stands at an offset of the naive log.
type modelRecord struct {
	producer int64 // 0: a plain record
	marker   bool
	commit   bool
}

// transactionModel is all that was ever written, and what follows from it by looking.
type transactionModel struct {
	records  []modelRecord
	start    int64
	epoch    map[int64]int16
	sequence map[int64]int32
}

func (m *transactionModel) outcome(offset int) (decided, commit bool) {
	r := m.records[offset]
	if r.producer == 0 {
		return true, true
	}
	for _, later := range m.records[offset:] {
		if later.producer == r.producer && later.marker {
			return true, later.commit
		}
	}
	return false, false
}

// committed is what a reader of committed records gets.
func (m *transactionModel) committed(from int64) (offsets []int64, end int64) {
	end = int64(len(m.records))
	for offset := range m.records {
		if decided, _ := m.outcome(offset); !decided {
			end = max(int64(offset), m.start)
			break
		}
	}
	for offset := from; offset < end; offset++ {
		if _, commit := m.outcome(int(offset)); commit && !m.records[offset].marker {
			offsets = append(offsets, offset)
		}
	}
	return offsets, max(from, end)
}

func (m *transactionModel) isOpen(producer int64) bool {
	for offset, r := range m.records {
		if decided, _ := m.outcome(offset); r.producer == producer && !decided {
			return true
		}
	}
	return false
}

// Random transactions, new leaders, snapshots and restarts come to what the naive model says.
func TestTransactionsAgainstModel(t *testing.T) { longtest.Check(t, runTransactions) }

// below draws a number from 0 on.
func below(t *rapid.T, n int) int { return rapid.IntRange(0, n-1).Draw(t, "n") }

func runTransactions(t *rapid.T) {
	d := newDriver(t, defaultConfig(), log.Limits{SegmentBytes: int64(100 + below(t, 2000))})
	m := &transactionModel{epoch: map[int64]int16{}, sequence: map[int64]int32{}}
	var state []byte
	for range 1 + below(t, 60) {
		producer := int64(1 + below(t, 4))
		spec := batchSpec{producer: producer, epoch: m.epoch[producer], sequence: m.sequence[producer], records: 1 + below(t, 3)}
		switch p := below(t, 100); {
		case p < 45:
			d.wantCode("data", d.write(spec), nil)
			m.sequence[producer] += int32(spec.records)
			m.records = append(m.records, slices.Repeat([]modelRecord{{producer: producer}}, spec.records)...)
		case p < 55:
			d.wantCode("plain", d.produce(batchSpec{}, AcksAll), nil)
			m.records = append(m.records, modelRecord{})
		case p < 75:
			commit, version := below(t, 2) == 0, int8(below(t, 3))
			if version == epochPerTransaction || below(t, 4) == 0 {
				m.epoch[producer]++
				m.sequence[producer] = 0
			}
			d.wantCode("marker", d.end(producer, m.epoch[producer], commit, version), nil)
			m.records = append(m.records, modelRecord{producer, true, commit})
		case p < 80 && m.isOpen(producer):
			d.wantCode("plain batch within a transaction", d.produce(spec, AcksAll), kerr.InvalidTxnState)
		case p < 85:
			d.lead(d.term + 1 + uint64(below(t, 3)))
		case p < 90:
			state = d.p.Snapshot()
		case p < 93:
			m.start += int64(below(t, len(m.records)-int(m.start)+1))
			d.p.DeleteRecords(m.start, func(int64, error) {})
			d.step()
		default:
			again := d.replay(defaultConfig(), state)
			m.compare(t, again)
			if a, b := again.Snapshot(), d.p.Snapshot(); !slices.Equal(a, b) {
				t.Fatalf("applied again, the state is\n%x, it was\n%x", a, b)
			}
		}
		m.compare(t, d.p)
	}
}

func (m *transactionModel) compare(t *rapid.T, p *Partition) {
	t.Helper()
	from := m.start + int64(below(t, len(m.records)-int(m.start)+1))
	offsets, end := committed(t, p, from)
	if want, at := m.committed(from); !slices.Equal(offsets, want) || end != at {
		t.Fatalf("from %d there are %d up to %d, want %d up to %d: %+v", from, offsets, end, want, at, m.records)
	}
}
