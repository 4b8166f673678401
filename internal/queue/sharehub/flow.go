package sharehub

import (
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// maxKeysCounted bounds the cost of counting the keys that could start a job.
const maxKeysCounted = 1000

// flowMeter collects the measurements for a share.Flow. A period lasts from one call of takeFlow to the next. A new
// leader starts with an empty meter, so Flow.Allowed is 0 in its first period. Partition.mu guards it.
type flowMeter struct {
	began            time.Time
	ready, startable int64 // at the start of the period

	delivered   int64
	removed     int64 // records that left the queue without a delivery
	keysRefused int64 // keys that turned out to be at their limit when the limiter was asked
	atLimit     bool
	fetchWait   time.Duration
	failedTakes int64
	failure     error // of the last of them
	failedAt    int64 // the offset from which that take has read
}

func (m *flowMeter) add(c *share.Counters) {
	m.delivered += c.Delivered - c.Returned
	m.removed += c.Expired + c.Overflowed // a replaced record has a successor, which waits instead
}

func (m *flowMeter) addFailure(offset int64, err error) {
	m.failedTakes++
	m.failure = err
	m.failedAt = offset
}

// addAnswer records the limiter's answer for a key, or for the whole queue, that a worker waits for.
func (m *flowMeter) addAnswer(key uint64, g limiter.Grant) {
	switch {
	case g.Wait == 0:
	case key == limiter.WholeQueue:
		m.atLimit = true
	default:
		m.keysRefused++
	}
}

// addWait counts the time for which a fetch has been in the line during this period. Watches do not
// count, because they outlive the takes that started them. The register measures those takes.
func (m *flowMeter) addWait(now time.Time, w *Wait) {
	if !w.fetch.watch {
		m.fetchWait += min(time.Since(w.began), now.Sub(m.began))
	}
}

// takeFlow ends the measuring period and starts the next one. The caller holds mu.
func (p *Partition) takeFlow(ready, unread int64) share.Flow {
	m, now, limits := &p.mu.flow, p.hub.now(), p.mu.config.Limits
	for e := p.mu.line.Front(); e != nil; e = e.Next() {
		m.addWait(now, e.Value.(*Wait))
	}
	cause, remedy := p.obstacle()
	if cause == "" {
		ready -= unread // these may turn out to be delayed, blocked or duplicates
	}
	if p.mu.config.Paused {
		ready = 0
	}
	startable := ready
	if ready > 0 && cause == "" && limits.Key.On() {
		startable = min(ready, p.startableKeys())
	}
	freeLocks := int64(p.mu.config.MaxAcquired) - p.mu.share.Count(share.Acquired)
	startable = min(startable, freeLocks)
	flow := share.Flow{
		Ready:        max(0, min(m.ready-m.removed, ready)),
		Allowed:      max(0, min(m.startable-m.removed-m.keysRefused, startable)),
		Delivered:    max(0, m.delivered),
		AtLimit:      m.atLimit || p.queueLimited(),
		AtLockLimit:  ready > 0 && freeLocks <= 0,
		HasRate:      limits.Queue.Rate > 0 || limits.Key.Rate > 0,
		FetchSeconds: m.fetchWait.Seconds(),
		FailedTakes:  m.failedTakes,
		Cause:        cause,
		Remedy:       remedy,
	}
	*m = flowMeter{began: now, ready: ready, startable: startable}
	return flow
}

// startableKeys returns how many keys could start a job now. The caller holds mu.
func (p *Partition) startableKeys() int64 {
	l := p.mu.permits
	p.mu.share.CountRunning(l.count)
	return p.mu.share.StartableKeys(maxKeysCounted, func(key uint64) bool { return full(l.keys[key], l.limits.Key) })
}

// obstacle returns the known reason why the partition cannot deliver its ready records, or "", and a
// remedy if there is one. The caller holds mu.
func (p *Partition) obstacle() (cause, remedy string) {
	switch {
	case p.mu.flow.failure != nil:
		_, text := protocol.ErrorOf(p.mu.flow.failure)
		return "the next jobs cannot be read: " + text, p.readRemedy(p.mu.flow.failedAt)
	case p.mu.claims.failure != "" && p.unclaimed():
		return "the ids of new jobs cannot be read: " + p.mu.claims.failure, p.readRemedy(p.mu.claims.to)
	case p.limiterSilent():
		return "its limits cannot be checked, because __share_group_limits accepts no writes", "check the nodes with: fanfold cluster status"
	case p.mu.resultsFailure != "":
		return "its results cannot be stored", ""
	case p.mu.writing && time.Since(p.mu.gathering.began) > limiterSlow:
		return "its state cannot be stored, because __share_group_state accepts no writes", "check the nodes with: fanfold cluster status"
	case p.downloading():
		return "the next jobs are being downloaded from tiered storage", "check the object store"
	}
	return "", ""
}
