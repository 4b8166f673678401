package share

import (
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// releasedMember is the member of the model that does not isolate.
const releasedMember = "c"

func (m *model) isolates(member string) bool {
	return member != releasedMember && m.cfg.RecordsAttempts && !m.cfg.NoRenewal && m.cfg.DeliveryLimit > 2
}

// checkMarks checks what a delivery says about a record that it has just acquired.
func (m *model) checkMarks(d Delivery, r *modelRecord) {
	alone := r.losses >= 2 && m.isolates(r.member)
	if (d.Losses > 0) != alone || int(d.Uncounted) != r.interruptions || alone && d.First != d.Last {
		m.t.Fatalf("%+v delivers %+v", d, *r)
	}
}

// account notes how the attempt of a locked record has ended.
func (m *model) account(offset int64, outcome queuewire.Outcome, counted bool) {
	r := &m.records[offset]
	switch {
	case outcome == queuewire.OutcomeSnoozed, outcome == queuewire.OutcomeNotStarted:
		r.deliveries--
	case !counted:
		r.interruptions++
	}
	if !m.cfg.RecordsAttempts || outcome == queuewire.OutcomeNotStarted {
		return
	}
	r.past = append(slices.Clip(r.past), queuewire.Attempt{Outcome: outcome, Counted: counted})
	if outcome == queuewire.OutcomeWorkerLost {
		r.losses++
	} else if counted || outcome == queuewire.OutcomeSnoozed && r.interruptions < interruptionsOfFailure {
		r.losses = 0
	}
}

func (m *model) interrupt(offset int64, delay time.Duration) {
	r := &m.records[offset]
	failure := r.failure
	m.account(offset, queuewire.OutcomeInterrupted, false)
	if r.interruptions >= interruptionsOfFailure && (failure == "" || strings.HasPrefix(failure, interruptedPrefix)) {
		failure = interruptedText(int8(r.interruptions))
	}
	m.releaseTo(offset, delay, delay == None)
	r.failure = failure
}

// lose ends the attempt of a member that has not answered.
func (m *model) lose(offset int64) {
	r := &m.records[offset]
	forgiven := m.isolates(r.member) && !r.alone
	if r.stop == Cancelled || r.stop == Overran && (r.outlived || !m.isolates(r.member)) {
		m.release(offset, 0)
		return
	}
	if r.shuttingDown && (r.interruptions < maxShutdownKills || !m.isolates(r.member)) {
		m.interrupt(offset, None)
		return
	}
	earlier := r.failure
	m.account(offset, queuewire.OutcomeWorkerLost, !forgiven)
	if forgiven {
		m.releaseTo(offset, None, true)
	} else {
		m.releaseTo(offset, 0, false)
	}
	r.failure = earlier
	if earlier == queuewire.RanTooLong {
		r.failure = ""
	}
}

func outcomesOf(packed queuewire.PackedHistory) (past []queuewire.Attempt) {
	h, _ := packed.Unpack()
	for _, a := range h.Attempts {
		past = append(past, queuewire.Attempt{Outcome: a.Outcome, Counted: a.Counted})
	}
	return past
}

// checkHistories compares the histories of unfinished records, and their total size.
func (m *model) checkHistories() {
	bytes := int64(0)
	for offset := m.p.Start(); offset < m.p.End(); offset++ {
		r, want := m.p.at(offset), &m.records[offset]
		if !r.status.finished() && len(want.past) <= queuewire.MaxAttempts && !slices.Equal(outcomesOf(r.history), want.past) {
			m.t.Fatalf("offset %d has the history %+v, and is %+v", offset, outcomesOf(r.history), *want)
		}
	}
	for r := range overlapping(m.p.runs.at, m.p.start, m.p.end-1) {
		bytes += int64(len(r.history))
		if r.page != nil {
			bytes += int64(r.page.historyBytes)
		}
	}
	if bytes != m.p.HistoryBytes() || bytes > 0 && !m.cfg.RecordsAttempts {
		m.t.Fatalf("the histories have %d bytes, and are counted as %d", bytes, m.p.HistoryBytes())
	}
}
