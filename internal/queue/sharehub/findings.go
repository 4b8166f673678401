package sharehub

import (
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Findings reports the queues whose dead letters or results this node cannot write. It leaves out the cause, which may
// name a topic that the caller may not see.
func (h *Hub) Findings() (found []finding.Finding) {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	failing := map[queuewire.Queue]string{}
	for _, p := range all {
		if what := p.failingWrites(); what != "" {
			failing[queuewire.Queue{Topic: h.topicName(p.key), Group: p.key.Group}] = what
		}
	}
	for q, what := range failing {
		found = append(found, finding.Finding{
			Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
			What: fmt.Sprintf("%s %s", q, what),
			Fix:  "see the cause: fanfold queue describe " + q.Args(),
		})
	}
	return found
}

// failingWrites describes what the partition cannot write, or returns "".
func (p *Partition) failingWrites() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.mu.gone != nil:
	case p.mu.resultsFailure != "":
		return "cannot store its results, so its jobs are not acknowledged"
	case p.mu.deadLetterWriter.why != "" && p.mu.share.Count(share.Archiving) > 0:
		return "cannot write its dead letters, so those jobs stay in the queue"
	}
	return ""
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
