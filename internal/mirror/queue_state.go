package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// The state of a queue says which jobs are finished. But a finished job may only have moved: to a dead-letter queue, or
// back from one by a redrive. Topics are copied independently, so two rules keep such a job in at least one queue:
//
//  1. A job that is open at the source is reopened at the target at once.
//  2. Anything else stays pending until the copies have reached the end offsets that were read after the state, in all
//     topics to which its jobs can move.
//
// A redrive reopens the job before it finishes the dead letter. So the state of a dead-letter queue first waits one round,
// in which rule 1 sees that job.

var errNotCompared = errors.New("the copy is not known to match the source")

// queueID identifies a queue at the target.
type queueID struct {
	topic mirrorwire.ID
	group string
}

// queueCopy is a queue whose state is copied.
type queueCopy struct {
	admin.Queue
	mirror *mirrorwire.Mirror
	// report points to the queue's element in this round's readers.
	report *mirrorwire.Queue
	// delays is true if the queue holds the messages of a delayed exchange.
	delays     bool
	partitions []*stateCopy
	// nextID is the position from which to continue reading deduplication ids.
	nextID mirrorwire.ReadIDs
	idsErr error
	// hasReplaced is true once a stored report has shown replacement, which may have ended while the mirror was stopped.
	hasReplaced bool
}

// stateCopy is the state of a queue in one partition.
type stateCopy struct {
	number         int32
	source, target *remoteState
	// settled is the state with which a promotion would continue. It differs from target.state only if the target has
	// no copy, because it then uses the reported start offset, and in a dry run.
	settled *share.Stored

	// latest is the source's state, adjusted by basis.
	latest *share.Stored
	basis  basis

	// pending is a state that waits for records to be copied (rule 2), or nil.
	pending *share.Stored
	// needs holds the end offsets that the copies must reach before pending is stored. If it is nil, the next round
	// reads them.
	needs map[topicPartition]int64
	// readAt is when pending was read from the source.
	readAt time.Time
	// awaits names a topic whose copy has not reached its offset in needs, or is empty.
	awaits string

	// advanced is true once this process has settled a state that it read from the source.
	advanced bool
	// err is the reason why the state could not advance in the last round.
	err error
}

// basis holds the inputs of stateCopy.latest, so that it need not be recomputed for an idle queue.
type basis struct {
	state *share.Stored
	// start is the offset below which all jobs are finished or deleted.
	start int64
	// stranded lists the jobs that stay open because their dead letters are not copied.
	stranded []int64
}

// stateRound is one round over all queues.
type stateRound struct {
	*Mirror
	readers *readers
	// mirrors holds the topics that are being copied.
	mirrors map[string]*mirrorwire.Mirror
	queues  []*queueCopy
	dryRun  bool

	// senders maps a dead-letter topic to the queues that send dead letters to it.
	senders map[string][]*queueCopy

	copiedEnds, sourceStarts, sourceEnds map[string]topicOffsets
}

// staleAfter is how long a state may be pending before that is reported.
const staleAfter = 30 * time.Second

// promotionRounds limits the rounds of state copying in a promotion. Two are enough unless a running mirror writes the
// states concurrently.
const promotionRounds = 8

// copyStates copies the states of the queues in r, and replaces their start offsets by those that are safe at the target.
func (m *Mirror) copyStates(ctx context.Context, f *topicSet, r *readers, dryRun bool) {
	s := &stateRound{Mirror: m, readers: r, dryRun: dryRun}
	s.collect(f)
	if len(s.queues) == 0 {
		return
	}
	s.run(ctx)
	for n := 1; m.promoting && n < promotionRounds && s.hasUnsettled(); n++ {
		s.run(ctx)
	}
	if !dryRun {
		s.copyIDs(ctx)
	}
	for _, q := range s.queues {
		s.report(q)
	}
}

// collect finds the queues of this round, and forgets the others.
func (s *stateRound) collect(f *topicSet) {
	s.mirrors = map[string]*mirrorwire.Mirror{}
	s.senders = map[string][]*queueCopy{}
	known := map[queueID]*queueCopy{}
	// A cluster that was restored from a backup has a new id, and older states under the same versions.
	if ids := [2]string{s.source.layout.Load().id, s.target.layout.Load().id}; ids != s.syncer.clusters {
		s.syncer.clusters = ids
		s.syncer.copies = nil
		s.syncer.unmirrored = nil
	}
	for _, name := range f.linked() {
		mirror := f.mirrors[name]
		if mirror.Promoted() {
			continue
		}
		s.mirrors[name] = mirror
		for i := range s.readers.queues[name] {
			report := &s.readers.queues[name][i]
			if report.Group == "" || slices.Contains(s.readers.hidden, report.Group) {
				continue
			}
			id := queueID{mirror.ID, report.Group}
			q := cmp.Or(s.syncer.copies[id], &queueCopy{Queue: admin.Queue{Topic: name, Group: report.Group}})
			q.mirror = mirror
			q.report = report
			q.hasReplaced = q.hasReplaced || slices.ContainsFunc(mirror.Progress.Queues, replacesJobs)
			_, q.delays = movedQueue{q.Queue, *report}.delays()
			q.addPartitions()
			known[id] = q
			s.queues = append(s.queues, q)
			for _, topic := range s.syncer.queues[q.Queue].deadLetters {
				if topic != name {
					s.senders[topic] = append(s.senders[topic], q)
				}
			}
		}
	}
	s.syncer.copies = known
}

func (q *queueCopy) addPartitions() {
	for number := int32(len(q.partitions)); int(number) < q.mirror.Partitions; number++ {
		p := &stateCopy{number: number, settled: &share.Stored{}}
		p.source = newRemoteState(q.mirror.Source.Topic, q.Group, number)
		p.target = newRemoteState(q.mirror.ID, q.Group, number)
		p.settled.FinishBelow(q.reportedStart(number))
		q.partitions = append(q.partitions, p)
	}
}

// reportedStart returns the start offset in the last stored report, or −1.
func (q *queueCopy) reportedStart(number int32) int64 {
	for _, reported := range q.mirror.Progress.Queues {
		if reported.Group == q.Group {
			return topicOffsets{at: reported.Starts}.of(int(number))
		}
	}
	return -1
}

// each yields all partitions of all queues.
func (s *stateRound) each(yield func(*queueCopy, *stateCopy) bool) {
	for _, q := range s.queues {
		for _, p := range q.partitions {
			if !yield(q, p) {
				return
			}
		}
	}
}

func (s *stateRound) hasUnsettled() bool {
	for _, p := range s.each {
		if !p.advanced && (p.err == nil || errors.Is(p.err, errVersionConflict)) {
			return true
		}
	}
	return false
}

// run performs one round. It reads the target before the source, so a write that passes its version check cannot
// overwrite a newer state from another mirror.
func (s *stateRound) run(ctx context.Context) {
	topics := slices.DeleteFunc(slices.Collect(maps.Keys(s.mirrors)), func(name string) bool {
		return len(s.readers.queues[name])+len(s.senders[name]) == 0 && !hasResults(s.mirrors[name])
	})
	s.copiedEnds = s.target.offsets(ctx, highWatermark, topics)
	s.readTarget(ctx)
	var sources []*remoteState
	for _, p := range s.each {
		sources = append(sources, p.source)
	}
	s.source.readStates(ctx, sources, false)
	s.recordStartsWarnings()
	s.sourceStarts = s.source.offsets(ctx, logStart, topics)
	s.sourceEnds = s.source.offsets(ctx, highWatermark, topics)
	stranded := s.findStranded(ctx)
	for q, p := range s.each {
		p.err = s.observe(q, p, stranded)
	}
	s.reopen(ctx)
	s.advance(ctx)
}

func (s *stateRound) readTarget(ctx context.Context) {
	var targets []*remoteState
	before := map[*stateCopy]int64{}
	for _, p := range s.each {
		targets = append(targets, p.target)
		before[p] = p.target.version
	}
	s.target.readStates(ctx, targets, true)
	for p, version := range before {
		if p.target.version != version { // another mirror has written, so the pending state may be older
			p.settled = p.target.state
			p.pending = nil
		}
	}
}

// checkUsable returns why the offsets of a partition cannot be relied on in this round.
func (s *stateRound) checkUsable(at topicPartition) error {
	copied := s.copiedEnds[at.topic]
	source := s.sourceEnds[at.topic]
	number := int(at.partition)
	switch {
	case copied.of(number) < 0:
		return cmp.Or(copied.err, errNotCompared)
	case source.of(number) < 0:
		return cmp.Or(source.err, errNotCompared)
	case copied.of(number) > source.of(number), !s.matches(s.mirrors[at.topic], at.partition):
		return fmt.Errorf("partition %d: %w", number, errNotCompared)
	}
	return nil
}

// unlessOnlyStarts returns nil for errOnlyStarts, which means that the cluster supports only start offsets. Other
// errors are returned unchanged.
func unlessOnlyStarts(err error) error {
	if errors.Is(err, errOnlyStarts) {
		return nil
	}
	return err
}

// observe computes p.latest from what this round read at the source.
func (s *stateRound) observe(q *queueCopy, p *stateCopy, stranded *strandedJobs) error {
	if err := s.checkUsable(topicPartition{q.Topic, p.number}); err != nil {
		p.source = newRemoteState(q.mirror.Source.Topic, q.Group, p.number) // a restored source reuses version numbers
		p.pending = nil
		return err
	}
	if err := cmp.Or(unlessOnlyStarts(p.source.err), unlessOnlyStarts(p.target.err), s.syncer.queues[q.Queue].err, stranded.errs[q]); err != nil {
		return err
	}
	b := basis{state: p.source.state, start: s.sourceStarts[q.Topic].of(int(p.number)), stranded: stranded.offsets[p]}
	if b.start < 0 {
		return cmp.Or(s.sourceStarts[q.Topic].err, errNotCompared)
	}
	if p.source.err != nil || p.source.version == 0 {
		starts, described := s.readers.sourceStarts[q.Queue]
		if !described {
			return errors.New("the source does not report the queue's position")
		}
		b.state = nil
		b.start = max(b.start, topicOffsets{at: starts}.of(int(p.number)))
	}
	if p.latest != nil && b.state == p.basis.state && b.start == p.basis.start && slices.Equal(b.stranded, p.basis.stranded) {
		return nil
	}
	p.basis = b
	p.latest = cmp.Or(b.state, &share.Stored{}).Snapshot()
	p.latest.FinishBelow(b.start)
	for _, offset := range b.stranded {
		p.latest.Add(share.Batch{First: offset, Last: offset})
	}
	return nil
}

// reopen reopens the jobs at the target that are open at the source (rule 1 above).
func (s *stateRound) reopen(ctx context.Context) {
	states := map[*stateCopy]*share.Stored{}
	for _, p := range s.each {
		if p.err != nil {
			continue
		}
		if p.pending != nil {
			p.pending = p.pending.Reopened(p.latest)
		}
		if reopened := p.settled.Reopened(p.latest); reopened != p.settled {
			states[p] = reopened
		}
	}
	s.settle(ctx, states)
}

// advance stores the states whose records have been copied (rule 2 above), and marks the latest states as pending.
func (s *stateRound) advance(ctx context.Context) {
	states := map[*stateCopy]*share.Stored{}
	blocked := map[*stateCopy]error{}
	for _, q := range s.queues {
		ends, err := s.endsOfMoves(q)
		for _, p := range q.partitions {
			if p.err != nil || err != nil {
				blocked[p] = cmp.Or(p.err, err)
			} else if next := s.nextState(q, p, ends); next != nil {
				states[p] = next
			}
		}
	}
	for p, err := range blocked { // set last, because endsOfMoves must see only read and reopen errors
		p.err = err
	}
	s.settle(ctx, states)
	for p := range states {
		p.advanced = p.advanced || p.err == nil
	}
}

// nextState returns the newest state of a partition that is safe now, or nil. ends is the result of endsOfMoves.
func (s *stateRound) nextState(q *queueCopy, p *stateCopy, ends map[topicPartition]int64) (next *share.Stored) {
	if p.needs == nil {
		p.needs = ends
	}
	if p.pending != nil && !s.reached(p) {
		return nil
	}
	next = p.pending
	p.pending = p.latest
	p.readAt = time.Now()
	if len(s.senders[q.Topic]) > 0 {
		p.needs = nil
		return next
	}
	p.needs = ends
	if s.reached(p) {
		next = p.pending
		p.pending = nil
	}
	return next
}

// reached reports whether the copies have all records on which the pending state depends. The state may be ahead of its own
// partition's copy, because a promotion cuts it off at the copy's end. endsOfMoves lists the exceptions.
func (s *stateRound) reached(p *stateCopy) bool {
	p.awaits = ""
	for at, end := range p.needs {
		if s.copiedEnds[at.topic].at == nil { // the topic has been promoted or deleted since
			p.pending = nil
			return false
		}
		if s.copiedEnds[at.topic].of(int(at.partition)) < end {
			p.awaits = max(p.awaits, at.topic) // max picks the same topic in every round
		}
	}
	return p.awaits == ""
}

// settle stores states at the target.
func (s *stateRound) settle(ctx context.Context, states map[*stateCopy]*share.Stored) {
	var writes []*stateWrite
	for p, state := range states {
		if !s.dryRun && p.target.err == nil {
			writes = append(writes, &stateWrite{to: p.target, state: state})
		}
	}
	s.target.writeStates(ctx, writes)
	for p, state := range states {
		if p.err = unlessOnlyStarts(p.target.err); p.err == nil {
			p.settled = state
		}
	}
}

// report adds a queue's start offsets and its problem to the readers.
func (s *stateRound) report(q *queueCopy) {
	failure := q.idsErr
	mayBeRedriven := strings.Contains(q.mirror.Configs["cleanup.policy"], "compact") && s.hasDeadLetters(q)
	q.report.Starts = make([]int64, len(q.partitions))
	for number, p := range q.partitions {
		start := p.settled.FirstOpen()
		if mayBeRedriven && p.target.version != 0 {
			// The target compacts up to this offset, and could remove a record that a redrive brings back at the source.
			start = min(start, max(q.reportedStart(p.number), s.sourceStarts[q.Topic].of(number), 0))
		}
		q.report.Starts[number] = start
		if !errors.Is(p.err, errVersionConflict) {
			failure = cmp.Or(failure, p.err)
		}
		isStale := p.pending != nil && p.latest != p.settled && time.Since(p.readAt) > staleAfter
		if failure == nil && isStale && p.awaits != "" && p.awaits != q.Topic { // the status shows the topic's own lag
			failure = fmt.Errorf("the copy of %s, to which its jobs can move, is over %v behind; a failover would repeat the jobs that were finished meanwhile", p.awaits, staleAfter)
		}
	}
	if failure != nil {
		q.report.Unfinished = -1
		s.readers.stateFailures[q.Topic] = fmt.Errorf("the state of %s is not being copied: %w", q.Queue, failure)
	}
}
