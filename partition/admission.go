package partition

import (
	"slices"

	"github.com/fanfold/fanfold/protocol/record"
)

// Admission may refuse the batches of producers, for example because a queue on the partition is
// full. It is not asked for transaction markers, or for a batch that was stored before and is sent again.
type Admission interface {
	// Admit returns why a batch is refused. Otherwise done, unless it is nil, is called once: with the offset after the
	// batch when it is committed, before the high watermark shows that, or with −1 if it is not
	// appended. Both are called under the partition's lock, so they must not block or call the
	// partition, except for its offsets and its epoch.
	Admit(h *record.Header, batch []byte, from ProduceSink) (done func(end int64), err error)
}

// AddAdmission has a asked before each batch is appended, until remove is called.
func (p *Partition) AddAdmission(a Admission) (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.admissions = append(p.mu.admissions, a)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.mu.admissions = slices.DeleteFunc(p.mu.admissions, func(other Admission) bool { return other == a })
	}
}

// askAdmissions returns the first refusal of a batch. The caller holds mu.
func (p *Partition) askAdmissions(batch []byte, pd *pending) error {
	for _, a := range p.mu.admissions {
		done, err := a.Admit(&pd.header, batch, pd.sink)
		if err != nil {
			pd.endAdmission(none)
			return err
		}
		if done == nil {
			continue
		}
		if earlier := pd.admitted; earlier != nil {
			pd.admitted = func(end int64) { earlier(end); done(end) }
		} else {
			pd.admitted = done
		}
	}
	return nil
}

// endAdmission tells the admissions what became of the batch. The caller holds the partition's mu.
func (pd *pending) endAdmission(end int64) {
	if pd.admitted != nil {
		pd.admitted(end)
		pd.admitted = nil
	}
}

// AfterWrites calls done when all batches that were admitted before the call are committed. It writes an
// entry to the log that changes nothing.
func (p *Partition) AfterWrites(done func(error)) {
	if err := p.proposeStart(0, &pendingStart{done: func(_ int64, err error) { done(err) }}); err != nil {
		done(err)
	}
}
