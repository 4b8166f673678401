package partition

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// testAdmission notes what becomes of the batches that it admits.
type testAdmission struct {
	refusal error
	ends    []int64
}

func (a *testAdmission) Admit(*record.Header, []byte, ProduceSink) (func(int64), error) {
	return func(end int64) { a.ends = append(a.ends, end) }, a.refusal
}

func TestAdmission(t *testing.T) {
	d := newDriver(t, defaultConfig(), log.Limits{})
	first, second := &testAdmission{}, &testAdmission{}
	d.p.AddAdmission(first)
	remove := d.p.AddAdmission(second)
	stored, next := batchSpec{producer: 5, records: 2}, batchSpec{producer: 5, sequence: 2, records: 1}
	d.produce(stored, AcksAll)
	second.refusal = kerr.PolicyViolation
	if o := d.produce(stored, AcksAll); o.Err != nil || o.BaseOffset != 0 {
		t.Errorf("a batch that is sent again: %+v", o)
	}
	if o := d.produce(next, AcksAll); !errors.Is(o.Err, kerr.PolicyViolation) {
		t.Errorf("a new batch: %+v", o)
	}
	remove()
	d.refuse = errors.New("no leader")
	d.produce(next, AcksAll)
	d.refuse = nil
	if o := d.produce(next, AcksAll); o.Err != nil || o.BaseOffset != 2 {
		t.Errorf("the refused batch, later: %+v", o)
	}
	if want := []int64{2, -1, -1, 3}; !slices.Equal(first.ends, want) {
		t.Errorf("the admitted batches end at %v, want %v", first.ends, want)
	}
}
