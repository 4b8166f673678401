package client

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestRequestsStayBelowTheLimitOfTaggedFields(t *testing.T) {
	const jobsPerPartition = 6000
	s := newSession(&member{}, 1)
	var parts []*partition
	for range 3 {
		p := &partition{member: s.member}
		d := &delivery{part: p, session: s, messages: make([]Message, jobsPerPartition), states: make([]incoming, jobsPerPartition)}
		for i := range d.states {
			m := &d.states[i]
			m.source = d
			m.at = int64(i)
			if i%2 == 0 {
				m.said = &verdict{kind: accept, result: &queuewire.ResultReport{Value: "1"}}
				m.state.Store(decided)
			} else {
				p.mu.extends = append(p.mu.extends, &extension{message: m})
			}
		}
		p.mu.dirty = []*delivery{d}
		parts = append(parts, p)
	}
	sent := 0
	for more := true; more; more = due(s.renewAt, time.Now()) {
		request, _ := s.gather(time.Now(), parts)
		answers := 0
		for _, of := range request {
			answers += len(of.answers)
		}
		if answers > maxTaggedAnswers+maxRenewals {
			t.Fatalf("a request has %d acknowledgements", answers)
		}
		sent += answers
	}
	if want := len(parts) * jobsPerPartition; sent != want {
		t.Errorf("%d acknowledgements were sent, want %d", sent, want)
	}
}
