package sharehub

import (
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Findings reports the queues whose dead letters this node cannot write. It leaves out the cause, which may
// name a topic that the caller may not see.
func (h *Hub) Findings() (found []finding.Finding) {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	failing := map[queuewire.Queue]bool{}
	for _, p := range all {
		if p.cannotWriteDeadLetters() {
			failing[queuewire.Queue{Topic: h.topicName(p.key), Group: p.key.Group}] = true
		}
	}
	for q := range failing {
		found = append(found, finding.Finding{
			Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
			What: fmt.Sprintf("%s cannot write its dead letters, so those jobs stay in the queue", q),
			Fix:  "see the cause: fanfold queue describe " + q.Args(),
		})
	}
	return found
}

func (p *Partition) cannotWriteDeadLetters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.gone == nil && p.mu.deadLetterWriter.why != "" && p.mu.share.Count(share.Archiving) > 0
}

// DeadJobFindings reports the queues whose jobs have recently died on this node.
func (h *Hub) DeadJobFindings() (found []finding.Finding) {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	dying := map[queuewire.Queue]bool{}
	for _, p := range all {
		if p.diedRecently() && p.log.Serving() && p.log.LeaderEpoch() == p.epoch {
			dying[queuewire.Queue{Topic: h.topicName(p.key), Group: p.key.Group}] = true
		}
	}
	for q := range dying {
		found = append(found, finding.Finding{
			Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
			What: fmt.Sprintf("jobs of %s have died in the last %.0f minutes", q, queuewire.DyingFor.Minutes()),
			Fix:  "see the details: fanfold queue describe " + q.Args(), // the queue may keep no dead letters
		})
	}
	return found
}

// diedRecently does not take mu, which can be held during a read from the disk.
func (p *Partition) diedRecently() bool {
	last := p.lastDeath.Load()
	return last != nil && time.Since(*last) < queuewire.DyingFor
}
