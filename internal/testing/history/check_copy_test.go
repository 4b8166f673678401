package history_test

import (
	"errors"
	"maps"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/history"
)

func TestCheckCopy(t *testing.T) {
	v := func(seq uint64) history.Value { return val(1, seq) }
	type counts = map[history.AnomalyKind]int64
	for name, test := range map[string]struct {
		target func(s *script)
		want   counts
	}{
		"behind, and then the same": {func(s *script) {
			s.since(s.now(), history.Op{Kind: history.End}).read(2, 0, v(1)).read(2, 2, v(3)).final(0, 3)
		}, nil},
		"an acknowledged record is missing": {func(s *script) { s.read(2, 2, v(3)).final(0, 3) }, counts{history.Lost: 1}},
		"a record that was read is missing": {func(s *script) { s.read(2, 0, v(1)).final(0, 3) }, counts{history.Lost: 1}},
		"an aborted record is there": {
			func(s *script) { s.read(2, 0, v(1)).read(2, 1, v(2)).read(2, 2, v(3)).final(0, 3) }, counts{history.Phantom: 1},
		},
		"a record has another offset": {func(s *script) { s.read(2, 0, v(3)) }, counts{history.Disagreement: 1}},
		"its own end falls": {func(s *script) {
			s.read(2, 0, v(1))
			s.since(s.now(), history.Op{Kind: history.End})
		}, counts{history.EndBack: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			source := newScript().acked(1, 0).acked(2, 1).sent(3, history.Unknown, -1).read(2, 2, v(3))
			target := newScript()
			test.target(target)
			if err := errors.Join(source.rec.Flush(), target.rec.Flush()); err != nil {
				t.Fatal(err)
			}
			committed := func(op *history.Op) bool { return op.Value != v(2) }
			report, err := history.CheckCopy(history.Options{}, &source.buf, &target.buf, committed)
			if err != nil || !maps.Equal(report.Counts, test.want) {
				t.Errorf("got %v, %v; want %v", report, err, test.want)
			}
		})
	}
}
