package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// bufferBytes limits the fetched bytes that are waiting to be written. A larger batch takes the whole buffer.
	bufferBytes = 16 << 20
	// idlePause is how often a goroutine without partitions looks for some.
	idlePause = 100 * time.Millisecond
	// reportFailureAfter is how long a partition may fail before that is reported. An election takes less.
	reportFailureAfter = 5 * time.Second
)

var retryBackoff = wait.Backoff{First: 100 * time.Millisecond, Max: 5 * time.Second}

// copier copies the records of the partitions that it is given.
type copier struct {
	source, target *cluster
	buffer         *semaphore.Weighted
	// limiter limits the bytes fetched per second. It is nil if there is no limit.
	limiter *rate.Limiter
	// keepFrom returns the first offset that the copy must not delete. See Mirror.keepFrom.
	keepFrom func(topicPartition) int64
	// isRestored reports whether a copy predates a restore of the source. See Mirror.isRestored.
	isRestored func(topic string) bool
	running    wait.Group

	// records and bytes count what the target has confirmed.
	records, bytes atomic.Int64

	mu struct {
		sync.Mutex
		topics   map[string][]*partition
		fetchers map[int32]bool
		writers  map[int32]*writer
		// served counts the responses that advanced a partition. It is the clock for partition.served.
		served uint64
	}
}

// pair identifies a topic in both clusters. The ids distinguish it from a recreated topic with the same name.
type pair struct {
	name           string
	source, target mirrorwire.ID
}

// partition is the state of one partition that is being copied. The copier's mu guards all fields except pair and
// number.
type partition struct {
	pair
	number int32

	// generation increases whenever the end of the copy has to be looked up again. Fetches and writes from an earlier
	// generation are discarded.
	generation uint64
	// copying is true while the cursor is valid. Otherwise the end of the copy is looked up again at retryAt.
	copying bool
	// from is the source leader whose log the cursor refers to.
	from   leader
	cursor cursor
	// verifiedAt is when that log was last seen to continue the copy. It is zero after an error of the source.
	verifiedAt time.Time
	// stored is the end offset that the target has confirmed.
	stored int64
	// start is the start offset that the copy will have once the queued deletions are written.
	start int64
	// served is the copier's served counter when this partition last received records. The partition with the lowest
	// value comes first in a fetch.
	served uint64

	retryAt  time.Time
	failures int
	lastErr  error
	// since is when the current series of failures began.
	since time.Time
	// diverged is the last errDiverged. Unlike lastErr, it is not replaced by other errors, and stays set until the
	// source matches the copy again.
	diverged error
}

func (p *partition) topicPartition() topicPartition { return topicPartition{p.name, p.number} }

func (p *partition) sourceLeader(l *layout) leader { return l.leaderOf(p.name, p.source, p.number) }

func (p *partition) targetLeader(l *layout) leader { return l.leaderOf(p.name, p.target, p.number) }

// fail stops a partition for a while. Batches that wait are still written. The caller holds the copier's mu.
func (p *partition) fail(err error) {
	if p.lastErr == nil {
		p.since = time.Now()
	}
	if errors.Is(err, errDiverged) {
		p.diverged = err
	}
	p.lastErr = err
	p.copying = false
	p.retryAt = time.Now().Add(retryBackoff.Pause(p.failures))
	p.failures++
}

// succeed forgets earlier failures. The caller holds the copier's mu.
func (p *partition) succeed() {
	if p.copying {
		p.lastErr = nil
		p.diverged = nil
		p.failures = 0
	}
}

func newCopier(source, target *cluster, bytesPerSecond int64) *copier {
	c := &copier{source: source, target: target, buffer: semaphore.NewWeighted(bufferBytes)}
	if bytesPerSecond > 0 {
		c.limiter = rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(max(bytesPerSecond/10, 1), bufferBytes)))
	}
	c.mu.fetchers = map[int32]bool{}
	c.mu.writers = map[int32]*writer{}
	return c
}

// copyOnly sets the topics to copy, each with its number of partitions.
func (c *copier) copyOnly(topics map[pair]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := make(map[string][]*partition, len(topics))
	for t, n := range topics {
		var partitions []*partition
		if had := c.mu.topics[t.name]; len(had) > 0 && had[0].pair == t {
			partitions = had
		}
		for len(partitions) < n {
			partitions = append(partitions, &partition{pair: t, number: int32(len(partitions))})
		}
		next[t.name] = partitions
	}
	c.mu.topics = next
}

// each yields all partitions. The caller holds mu.
func (c *copier) each(yield func(*partition) bool) {
	for _, partitions := range c.mu.topics {
		for _, p := range partitions {
			if !yield(p) {
				return
			}
		}
	}
}

// run copies until ctx ends.
func (c *copier) run(ctx context.Context) {
	defer c.running.Wait()
	for c.startBrokerLoops(ctx); wait.For(ctx, idlePause); {
		c.startBrokerLoops(ctx)
	}
}

// startBrokerLoops starts the goroutines for brokers that have become leaders, and pauses the partitions that have no leader.
func (c *copier) startBrokerLoops(ctx context.Context) {
	source := c.source.layout.Load()
	target := c.target.layout.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for p := range c.each {
		if p.sourceLeader(source) != p.from { // the new leader may have another log
			p.copying = false
		}
		from := p.sourceLeader(source).node
		to := p.targetLeader(target).node
		if from >= 0 && !c.mu.fetchers[from] {
			c.mu.fetchers[from] = true
			c.running.Go(func() { c.fetchFrom(ctx, from) })
		}
		if to >= 0 && c.mu.writers[to] == nil {
			w := &writer{copier: c, node: to, wake: make(chan struct{}, 1)}
			c.mu.writers[to] = w
			c.running.Go(func() { w.run(ctx) })
			c.running.Go(func() { c.positionAt(ctx, to) })
		}
		switch {
		case now.Before(p.retryAt):
		case from < 0:
			c.failAt(c.source, p, errors.New("the source has no leader for it"))
		case to < 0:
			c.failAt(c.target, p, errors.New("this cluster has no leader for it"))
		}
	}
}

// failAt pauses a partition after an error from one cluster, which may mean that its leaders have changed. The caller
// holds mu.
func (c *copier) failAt(side *cluster, p *partition, err error) {
	p.fail(err)
	if side == c.source {
		p.verifiedAt = time.Time{}
	}
	if !errors.Is(err, errDiverged) {
		side.requestRefresh()
	}
}

// recheckEndOffsets resets the partitions whose copy ends before the confirmed offset, so that their end is looked up
// again. This happens after the target is restored from a backup.
func (c *copier) recheckEndOffsets(topic string, ends topicOffsets) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.mu.topics[topic] {
		if end := ends.of(int(p.number)); end >= 0 && end < p.stored {
			p.copying = false
		}
	}
}

// matches reports whether a partition's copy has been verified against the log of the source's current leader.
func (c *copier) matches(at topicPartition) bool {
	source := c.source.layout.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	partitions := c.mu.topics[at.topic]
	if int(at.partition) >= len(partitions) {
		return false
	}
	p := partitions[at.partition]
	// A mirror restarts its cursor when another mirror writes a batch first. The source has not changed, so a recent
	// verification still counts.
	verified := p.copying && p.cursor.verified() || time.Since(p.verifiedAt) < reportFailureAfter
	return verified && p.diverged == nil && p.from == p.sourceLeader(source)
}

// health summarizes the state of a topic's partitions.
type health struct {
	problems []string
	diverged bool
	// verified is true if every partition has been compared with the source and has no current error.
	verified bool
	// holes is true if compaction at the source has removed uncopied records since the flag was last cleared.
	holes bool
}

// healthOf returns the health of a topic. If takeHoles is set, it also clears the holes flag of each partition.
func (c *copier) healthOf(topic string, takeHoles bool) health {
	c.mu.Lock()
	defer c.mu.Unlock()
	partitions := c.mu.topics[topic]
	h := health{verified: len(partitions) > 0}
	var texts []string
	numbers := map[string][]int32{}
	for _, p := range partitions {
		h.verified = h.verified && p.copying && p.cursor.verified() && p.lastErr == nil
		h.diverged = h.diverged || errors.Is(p.lastErr, errDiverged)
		h.holes = h.holes || p.cursor.holes
		p.cursor.holes = p.cursor.holes && !takeHoles
		if p.lastErr != nil && time.Since(p.since) >= reportFailureAfter {
			text := p.lastErr.Error()
			if !slices.Contains(texts, text) {
				texts = append(texts, text)
			}
			numbers[text] = append(numbers[text], p.number)
		}
	}
	for _, text := range texts[:min(len(texts), maxListed)] {
		h.problems = append(h.problems, fmt.Sprintf("partition %s: %s", units.FormatNumbers(numbers[text]), text))
	}
	return h
}
