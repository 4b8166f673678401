package history_test

import (
	"maps"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/history"
)

// delivered gives record 1, which is at offset 0, to a worker that asks now.
func (s *script) delivered(worker uint32, number int64) *script {
	return s.since(s.now(), history.Op{Kind: history.Deliver, Client: worker, Value: val(1, 1), To: number})
}

// said has a worker say something of that record now.
func (s *script) said(worker uint32, v history.Verdict, outcome history.Outcome) *script {
	return s.since(s.now(), history.Op{Kind: history.Settle, Client: worker, To: int64(v), Outcome: outcome})
}

func (s *script) letter() *script {
	return s.op(history.Op{Kind: history.Letter, Client: 9, Value: val(1, 1)})
}

func TestQueues(t *testing.T) {
	const ok, refused, unknown, sent = history.OK, history.Refused, history.Unknown, history.Sent
	for name, c := range map[string]struct {
		does     func(s *script)
		want     history.AnomalyKind
		none     bool
		lock     time.Duration
		lateAcks bool
	}{
		"accepted": {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, ok) }, none: true},
		"accepted at the second delivery": {does: func(s *script) {
			s.delivered(1, 1).said(1, history.Release, ok).delivered(2, 2).said(1, history.Accept, refused).said(2, history.Accept, ok)
		}, none: true},
		"renewed": {does: func(s *script) {
			s.delivered(1, 1).said(1, history.Renew, ok).said(1, history.Accept, ok)
		}, none: true},
		"rejected":    {does: func(s *script) { s.delivered(1, 1).said(1, history.Reject, ok).letter() }, none: true},
		"worn out":    {does: func(s *script) { s.delivered(1, 1).delivered(2, 2).letter() }, none: true},
		"no answer":   {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, unknown) }, none: true},
		"killed":      {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, sent) }, none: true},
		"cut off":     {does: func(s *script) { s.delivered(1, 1).delivered(2, 1).said(2, history.Accept, ok) }, none: true},
		"late answer": {does: func(s *script) { lateAnswer(s, 1) }, none: true},
		"two accept, one too late": {does: func(s *script) {
			s.delivered(1, 1).delivered(2, 2).said(2, history.Accept, ok).said(1, history.Accept, ok)
		}, none: true},
		"worn out, and accepted too late": {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, ok).letter() }, none: true},

		"accepted, and comes again":    {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, ok).delivered(2, 1) }, want: history.Redelivered},
		"rejected, and comes again":    {does: func(s *script) { s.delivered(1, 1).said(1, history.Reject, ok).delivered(2, 2).letter() }, want: history.Redelivered},
		"came again before its answer": {does: func(s *script) { lateAnswer(s, 2) }, want: history.Redelivered},
		"two have it":                  {does: func(s *script) { s.delivered(1, 1).delivered(2, 1).said(1, history.Accept, ok) }, want: history.TwoWorkers},
		"late ack after a release":     {does: ackAfterAnothersRelease, lateAcks: true, none: true},
		"the same without leases":      {does: ackAfterAnothersRelease, want: history.TwoWorkers},
		"late ack while another has it": {does: func(s *script) {
			s.delivered(1, 1).delivered(2, 2).said(1, history.Accept, ok)
		}, lock: time.Hour, lateAcks: true, want: history.TwoWorkers},
		"two have it, one renews": {does: func(s *script) {
			s.delivered(1, 1).delivered(2, 2).said(1, history.Renew, ok).said(1, history.Accept, unknown)
		}, want: history.TwoWorkers},
		"accepted by who did not get it": {does: func(s *script) { s.delivered(1, 1).said(2, history.Accept, ok) }, want: history.TwoWorkers},
		"count falls":                    {does: func(s *script) { s.delivered(1, 2).delivered(2, 1).letter() }, want: history.CountBack},
		"release not counted":            {does: func(s *script) { s.delivered(1, 1).said(1, history.Release, ok).delivered(2, 1).letter() }, want: history.CountBack},
		"nobody got it":                  {does: func(*script) {}, want: history.Unfinished},
		"lost with its worker":           {does: func(s *script) { s.delivered(1, 1) }, want: history.Unfinished},
		"lost after a refusal":           {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, sent).said(1, history.Accept, refused) }, want: history.Unfinished},
		"lost at its second worker":      {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, unknown).delivered(2, 2) }, want: history.Unfinished},
		"no dead letter":                 {does: func(s *script) { s.delivered(1, 1).said(1, history.Reject, ok) }, want: history.LetterMissing},
		"two dead letters":               {does: func(s *script) { s.delivered(1, 1).said(1, history.Reject, ok).letter().letter() }, want: history.LetterTwice},
		"accepted and dead":              {does: func(s *script) { s.delivered(1, 1).said(1, history.Accept, ok).letter() }, lock: time.Hour, want: history.LetterOfAccepted},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript().acked(1, 0)
			c.does(s)
			s.read(9, 0, val(1, 1)).final(0, 1)
			r := s.check(t, history.Options{KeepsAll: true, Queues: []string{topic}, Lock: c.lock, LateAcks: c.lateAcks})
			want := map[history.AnomalyKind]int64{c.want: 1}
			if c.none {
				want = map[history.AnomalyKind]int64{}
			}
			if !maps.Equal(r.Counts, want) {
				t.Errorf("%v\n%v", r, r.Anomalies)
			}
		})
	}
}

func ackAfterAnothersRelease(s *script) {
	s.delivered(1, 1).delivered(2, 2).said(2, history.Release, history.OK).said(1, history.Accept, history.OK)
}

// lateAnswer has a worker ask before another one's accept is taken, and get its answer, in
// which the record has that number, later.
func lateAnswer(s *script, number int64) {
	asked := s.now()
	s.delivered(1, 1).said(1, history.Accept, history.OK)
	s.since(asked, history.Op{Kind: history.Deliver, Client: 2, Value: val(1, 1), To: number})
}

func TestOrderByKey(t *testing.T) {
	keys := map[string]func(history.Value) []byte{topic: func(v history.Value) []byte { return []byte{byte(v.Seq() % 2)} }}
	for name, c := range map[string]struct {
		order []int64 // offsets as they are delivered
		dead  bool    // offset 2 has a dead letter
		want  int64
	}{
		"in order":           {order: []int64{0, 0, 1, 2, 3}},
		"other keys go on":   {order: []int64{1, 0, 3, 2}},
		"the first is later": {order: []int64{2, 0, 1, 3}, want: 1},
		"it comes again":     {order: []int64{0, 2, 0, 1, 3}, want: 1},
		"delivered unseen":   {order: []int64{0, 1, 3}, dead: true},
	} {
		s := newScript()
		for offset := range int64(4) {
			s.acked(uint64(offset)+1, offset)
		}
		for i, offset := range c.order {
			s.since(s.now(), history.Op{Kind: history.Deliver, Client: 1, Offset: offset, Value: val(1, uint64(offset)+1), To: int64(i) + 1})
		}
		if c.dead {
			s.op(history.Op{Kind: history.Letter, Client: 9, Offset: 2, Value: val(1, 3)})
		}
		if r := s.check(t, history.Options{Keys: keys}); r.Counts[history.KeyOrder] != c.want || r.Total() != c.want {
			t.Errorf("%s: %v\n%v", name, r, r.Anomalies)
		}
	}
}
