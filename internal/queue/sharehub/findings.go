package sharehub

import (
	"fmt"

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
	for q, health := range h.healthOfQueues() {
		if health.Died {
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
				What: fmt.Sprintf("jobs of %s have died in the last %.0f minutes", q, queuewire.DyingFor.Minutes()),
				Fix:  fmt.Sprintf("see why: fanfold queue peek %s --state dead", q.Args()),
			})
		}
	}
	return found
}

// FailingFindings reports the queues whose jobs mostly fail on this node.
func (h *Hub) FailingFindings() (found []finding.Finding) {
	for q, health := range h.healthOfQueues() {
		if health.MostlyFails(health.retrying) {
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
				What: fmt.Sprintf("most jobs of %s fail, and wait for a retry", q),
				Fix:  fmt.Sprintf("see why: fanfold queue peek %s --state retrying", q.Args()),
			})
		}
	}
	return found
}

// queueHealth sums the partitions of a queue that this node leads.
type queueHealth struct {
	queuewire.Recent
	retrying int64 // 0 while the queue is not meant to deliver
}

// healthOfQueues waits for no partition, so it needs no limit on the number of queues.
func (h *Hub) healthOfQueues() map[queuewire.Queue]queueHealth {
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	queues := map[queuewire.Queue]queueHealth{}
	for _, p := range all {
		if one := p.health(); one != (queueHealth{}) {
			q := queuewire.Queue{Topic: h.topicName(p.key), Group: p.key.Group}
			sum := queues[q]
			sum.Include(one.Recent)
			sum.retrying += one.retrying
			queues[q] = sum
		}
	}
	return queues
}

// healthSnapshot is a partition's part of a queueHealth. It is never changed once it is published.
type healthSnapshot struct {
	outcomes recentMeter
	retrying int64
}

// publishHealth updates p.lastHealth. While jobs only succeed, nothing changes and nothing is allocated. The caller holds mu.
func (p *Partition) publishHealth() {
	now := healthSnapshot{outcomes: p.mu.outcomes.rounded()}
	if !p.mu.config.Paused && !p.mu.config.Mirror {
		now.retrying = p.mu.share.Retrying()
	}
	if last := p.lastHealth.Load(); last == nil || *last != now {
		p.lastHealth.Store(new(now))
	}
}

// health does not take mu, which can be held during a read from the disk.
func (p *Partition) health() queueHealth {
	last := p.lastHealth.Load()
	if last == nil || !p.log.Serving() || p.log.LeaderEpoch() != p.epoch {
		return queueHealth{}
	}
	return queueHealth{Recent: last.outcomes.read(), retrying: last.retrying}
}
