package share

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// replaceModel checks the promises of replacement from what publishers, workers and operators have done. It does not
// repeat the rule, so it does not predict which of a key's older jobs run.
type replaceModel struct {
	*updates
	jobs []modelJob
	held []int64
	// writing is true between the beginning and the end of a write.
	writing bool
}

type modelJob struct {
	acked, purged bool
	// ran is true once a worker has reported an attempt, even if a crash has lost that report.
	ran bool
	// protected is true if the job must not be replaced, because a stored attempt or a redrive exempts it.
	protected bool
	redriven  bool
}

// later reports whether any later job with the same key satisfies a condition.
func (m *replaceModel) later(offset int64, is func(modelJob) bool) bool {
	return slices.ContainsFunc(m.log[offset+1:], func(u Update) bool { return u.Check == m.log[offset].Check && is(m.jobs[u.Offset]) })
}

func (m *replaceModel) takeOne(t *rapid.T) bool {
	offset := m.take()
	if offset == noRecord {
		return false
	}
	if slices.ContainsFunc(m.held, func(other int64) bool { return m.log[other].Check == m.log[offset].Check }) {
		t.Fatalf("job %d is delivered while another job of its key runs", offset)
	}
	if !m.jobs[offset].redriven && m.later(offset, func(j modelJob) bool { return j.ran }) {
		t.Fatalf("job %d is delivered after a newer job of its key has run", offset)
	}
	m.held = append(m.held, offset)
	return true
}

func (m *replaceModel) settleOldest(v Verdict) *modelJob {
	j := &m.jobs[m.held[0]]
	m.settle(m.held[0], v)
	m.held = m.held[1:]
	j.acked = j.acked || v == Ack
	j.ran = j.ran || v != Return
	return j
}

// advanceWrite begins or ends a write.
func (m *replaceModel) advanceWrite() {
	if m.writing {
		m.Written(m.now)
		m.writing = false
	} else if changes, ok := m.Flush(); ok {
		m.state.Apply(changes)
		m.writing = true
	}
}

func (m *replaceModel) storeAll() {
	if m.writing {
		m.advanceWrite()
	}
	m.store()
}

// changeLeader restores the stored state. The worker keeps only the jobs whose locks were stored.
func (m *replaceModel) changeLeader() {
	m.crash()
	m.writing = false
	m.held = nil
	for _, s := range m.locked() {
		for offset := s.first; offset <= s.last; offset++ {
			m.held = append(m.held, offset)
		}
	}
}

func (m *replaceModel) actions() map[string]func(*rapid.T) {
	publish := func(t *rapid.T) {
		m.delay = rapid.SampledFrom([]time.Duration{0, 0, time.Second, 2 * testReplaceFor}).Draw(t, "delay")
		for _, key := range rapid.SliceOfN(rapid.Uint64Range(1, 3), 1, 5).Draw(t, "keys") {
			m.add(key)
			m.jobs = append(m.jobs, modelJob{})
		}
	}
	anyJob := func(t *rapid.T) int64 { return rapid.Int64Range(0, int64(len(m.log)-1)).Draw(t, "job") }
	return map[string]func(*rapid.T){
		"publish": publish,
		"read":    func(t *rapid.T) { m.readOn(rapid.Int64Range(1, 20).Draw(t, "records")) },
		"take":    func(t *rapid.T) { m.takeOne(t) },
		"work": func(t *rapid.T) {
			if m.takeOne(t) || len(m.held) > 0 {
				m.settleOldest(rapid.SampledFrom([]Verdict{Ack, Release, Snooze, Return}).Draw(t, "verdict"))
			}
		},
		"fail durably": func(t *rapid.T) {
			if len(m.held) > 0 {
				m.settleOldest(rapid.SampledFrom([]Verdict{Release, Snooze}).Draw(t, "verdict")).protected = true
				m.storeAll()
			}
		},
		"write": func(*rapid.T) { m.advanceWrite() },
		"crash": func(*rapid.T) { m.changeLeader() },
		"hand over": func(*rapid.T) {
			m.KeepLocks(m.now, nil)
			m.storeAll()
			m.changeLeader()
		},
		"purge": func(t *rapid.T) {
			offset := anyJob(t)
			m.publish() // a leader reads ahead before it changes a job
			m.jobs[offset].purged = true
			m.Discard(m.now, offset, offset, nil)
			m.storeAll()
		},
		"redrive": func(t *rapid.T) {
			if offset := anyJob(t); m.Job(m.now, offset).Status.finished() {
				m.BringBack(m.now, offset, offset, 0, nil)
				m.jobs[offset] = modelJob{protected: true, redriven: true}
				m.storeAll()
			}
		},
		"change the turns": func(*rapid.T) {
			cfg := m.cfg
			cfg.Fair = !cfg.Fair
			m.SetConfig(cfg)
		},
		"wait": func(t *rapid.T) {
			m.now = m.now.Add(rapid.SampledFrom([]time.Duration{2 * time.Second, testReplaceFor / 2, testReplaceFor}).Draw(t, "time"))
		},
	}
}

// finish runs all remaining jobs, and checks that only replaceable ones are missing.
func (m *replaceModel) finish(t *rapid.T) {
	m.now = m.now.Add(time.Hour)
	m.Tick(m.now)
	for m.storeAll(); len(m.held) > 0 || m.takeOne(t) || m.Urgent(); m.storeAll() {
		if len(m.held) > 0 {
			m.settleOldest(Ack)
		}
	}
	for offset, j := range m.jobs {
		replaceable := !j.protected && m.later(int64(offset), func(modelJob) bool { return true })
		if !j.acked && !j.purged && !replaceable {
			t.Fatalf("job %d has not run: %+v", offset, j)
		}
	}
	if len(m.waitingKeys)+m.order.lines.Len() > 0 {
		t.Fatalf("an empty queue remembers %v, and %d jobs in lines", m.waitingKeys, m.order.lines.Len())
	}
}

func TestReplacementKeepsItsPromises(t *testing.T) {
	tinyPages(t)
	longtest.Check(t, func(t *rapid.T) {
		m := &replaceModel{updates: newUpdates()}
		actions := m.actions()
		actions["publish"](t)
		t.Repeat(actions)
		m.finish(t)
	})
}
