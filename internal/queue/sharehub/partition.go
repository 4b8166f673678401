package sharehub

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

// Log is what a share partition needs from the partition's replica.
type Log interface {
	Read(req partition.FetchRequest) partition.FetchResult
	Watch(w partition.Waiter, sinceHighWatermark int64)
	Unwatch(w partition.Waiter)
	Serving() bool
	LeaderEpoch() int32
	EpochEndOffset(currentLeaderEpoch, leaderEpoch int32) (epoch int32, endOffset int64, err error)
	HighWatermark() int64
	LogStartOffset() int64
}

// Partition is a share partition on the leader of its log. It connects the state machine to the
// log, the store and waiting fetches. It is safe for concurrent use.
type Partition struct {
	hub   *Hub
	key   share.Key
	log   Log
	epoch int32 // the leader epoch for which it was created

	session uint64 // random; lets the store refuse late writes of a discarded Partition

	// existing is set if no member has asked for it: see Hub.Existing.
	existing bool

	counters *counters
	saved    chan error    // capacity 1: the result of the write to the store that is under way
	loaded   chan struct{} // closed when the state is loaded, or when it never will be

	ctx    context.Context // ends when the partition is thrown away
	cancel context.CancelFunc

	damaged   atomic.Bool                // see NoteDamage
	startTime atomic.Pointer[recordTime] // see timeOfStart
	lastDeath atomic.Pointer[time.Time]  // see diedRecently

	mu struct {
		sync.Mutex
		share   *share.Partition // nil: its state is not loaded yet
		gone    error            // why this Partition is no longer used
		line    list.List        // of *Wait; the first in line is served first
		timer   *time.Timer
		armed   time.Time // when the timer fires; zero: it is not set
		saves   uint64    // the number of the last write to the store
		writing bool      // awaitWrites runs
		calls   []func()  // to be called without mu

		gathering   gathering
		gatherTimer *time.Timer // ends that
		lingering   lingering

		announcement announcement

		deadLetterWriter deadLetterWriter
		config           share.Config
		clock            *clock.State // see followClock; it may be nil in a trial
		places           places
		scattered        scattered
		further          bool  // a fetch stopped reading at scanBytes, and must go on in a new turn
		memory           int64 // bytes that it takes, as the hub counts them
		historyBytes     int64 // the size of its histories, as the hub counts it
		abandoned        abandonedTakes
		early            []acknowledgement // acknowledgements that came before the state was loaded

		members map[string]member // by member id; only for a paced group
		counted time.Time         // when inactive members were last removed

		aheadTo  int64                    // the offset up to which to read ahead; 0: not reading ahead
		ahead    chan struct{}            // closed when reading ahead ends; nil: nobody waits for it
		recent   recentPlaces             // only for a group that follows the log
		download *partition.DownloadError // see awaitDownload
		stuckAt  int64                    // the end of the log when reading ahead last failed
		watching bool                     // the log calls Advanced

		resultsFailure string // why results cannot be stored; empty: they can
		// endWaiters has the offset for which each caller of AwaitEnd waits.
		endWaiters map[chan struct{}]int64
		// separate has the offsets of each member's last call of AcknowledgeSeparately.
		separate map[string][]offsetRange

		removed   removals
		flow      flowMeter
		admission *admission // nil: no batch is refused

		holderWaits bool        // see HolderHasRoom
		holderTimer *time.Timer // ends that
		turns       turns

		permits   *permits // nil: the group has had no limits
		claims    claims
		undecided bool          // the last take got nothing, but may get jobs after the limiter's next answer
		decision  chan struct{} // closed at that answer; nil: nobody waits for it

		sampled  time.Time // the earliest time of the next sample
		warning  string    // the last text of warn
		warned   time.Time // when warn last wrote to the node's log
		reopened *Span     // see Reopened
	}
	next        atomic.Int32 // whether the next write may begin: unasked, postponed or allowed
	poked       atomic.Bool  // a call of turn is scheduled
	asks        atomic.Bool  // checkTransactions is scheduled or running
	lock        atomic.Int64 // LockDuration
	maxRunning  atomic.Int64 // MaxRunning
	jobBytes    atomic.Int64 // see fitting; 0: not known yet
	prioritized atomic.Bool  // the group has priorities
	leaving     atomic.Int32 // handovers that are under way; it delivers nothing meanwhile
	proposedEnd atomic.Int64 // the argument of the last call of Proposed
	announces   atomic.Bool  // the next proposal should be announced
}

// Taken is what a member gets from one partition. It must be released.
type Taken struct {
	Deliveries []share.Delivery
	// Limited says that there are no deliveries because of a limit of the whole queue.
	Limited bool
	// ByKey has the deliveries key by key, if Limits.SameKey has taken them in another order than by offset.
	ByKey []share.Delivery
	// LossLimit is share.Partition.LossLimit for the member that has got the deliveries.
	LossLimit int
	// KeepsResults says that the member should report the results of the deliveries.
	KeepsResults bool
	// StoresLocks says that the deliveries must not be sent before StoreLease has returned.
	StoresLocks bool
	// AckMode is how the member may acknowledge the deliveries.
	AckMode queuewire.AckMode

	main          log.Range   // the batches that were read first: see Parts
	before, after []log.Range // further batches

	at    time.Time // when they were taken, if the group has a rate: see TooLate
	ready int64     // for a watch: how many records may be available
}

// Fetch is what a member asks for.
type Fetch struct {
	Member   string
	Limits   share.Limits
	MaxBytes int
	// Pace measures the member's speed, and Allowance is what remains of Pace.Allowance for this
	// fetch. Only a paced group uses them. Pace is nil for a member that limits its own fetches.
	Pace      *Pace
	Allowance int64
	// Nodes is the number of nodes from which the member may hold records at a time. 0 means one.
	// It is used only with a Pace.
	Nodes int
	// Holder says that Member is a holder (holders.go).
	Holder bool

	lease   bool // Member stands for one take, and not for a worker
	waiting bool // it was there before the newest records, so they are no backlog
	watch   bool // it takes nothing: see Partition.Watch
	early   bool // it is a watch that accepts an announcement
}

// errLoading says that the state is not loaded yet. Fetches and acknowledgements wait for it.
var errLoading = protocol.Errorf(kerr.LeaderNotAvailable, "the partition has a new leader, which is loading the state of the group")

// Key names the share partition.
func (p *Partition) Key() share.Key { return p.key }

// usable returns why the partition cannot be used, or nil. Every use begins with it, so it also brings the
// partition's clock up to date. The caller holds mu.
func (p *Partition) usable() error {
	if p.mu.gone == nil && (!p.log.Serving() || p.log.LeaderEpoch() != p.epoch) {
		p.discard(protocol.Errorf(kerr.NotLeaderForPartition, "this node does not lead the partition any more"))
	}
	if p.mu.gone != nil {
		return p.mu.gone
	}
	if p.mu.share == nil {
		return errLoading
	}
	p.followClock()
	return nil
}

// Take acquires records for a member, if there are any.
func (p *Partition) Take(f *Fetch) (Taken, error) {
	p.mu.Lock()
	defer p.unlock()
	switch err := p.usable(); err {
	case nil:
	case errLoading:
		return Taken{}, nil
	default:
		return Taken{}, err
	}
	return p.take(p.hub.now(), f)
}

// take is Take for callers that hold mu.
func (p *Partition) take(now time.Time, f *Fetch) (Taken, error) {
	if f.watch {
		return Taken{ready: p.available(now)}, nil
	}
	if f.Limits.ReportsStarts && !f.waiting { // among Kafka clients, only the Go library does that
		p.mu.share.Confirm(now, f.Member)
	}
	limits := p.limits(now, f)
	if limits.MaxRecords <= 0 || p.mu.config.Paced && limits.Most <= 0 || p.withholdsJobs() {
		return Taken{}, nil
	}
	if p.catchUp(); !f.waiting && (!f.Holder || !p.mu.holderWaits) {
		p.mu.share.Trim(now)
	}
	k := scanPool.Get().(*logScan)
	defer scanPool.Put(k)
	// The batches that are read may have nothing to deliver, for example if all their records are
	// delayed. Then read on, but only up to scanBytes, because mu is held.
	if limits.SameKey {
		p.mu.share.BeginBatches()
	}
	cost := 0
	for from := int64(-1); ; {
		limits := limits
		if !p.limitFetch(now, &limits) {
			l := p.mu.permits
			return Taken{Limited: l.limits.Queue.On() && (l.queue.want > 0 || p.queueLimited())}, nil
		}
		first, last, ok := p.mu.share.Next(now)
		if ok && p.unclaimed() && first >= p.mu.claims.to {
			p.mu.undecided, ok = true, false
		}
		if !ok || first == from || first >= p.log.HighWatermark() {
			return Taken{}, nil
		}
		few := from >= 0 || last-first < int64(limits.MaxRecords)
		from = first
		span := f
		if limits.SameKey && p.mu.config.Ordered && !p.mu.config.FollowsLog() { // the later records of a key may be unseen
			last, span = math.MaxInt64, &Fetch{MaxBytes: f.MaxBytes, Limits: share.Limits{MaxRecords: sameKeySpan}}
		}
		records, err := p.read(k, first, last, span, few)
		if err == errLogStart {
			continue
		}
		if downloadOf(err) != nil {
			return Taken{}, nil
		}
		if err == nil && !f.lease { // a lease's batches are checked when they are decoded, without mu
			if err = p.checkBatches(k, records); err != nil {
				records.Release()
			}
		}
		if err != nil {
			p.mu.flow.addFailure(first, err)
			return Taken{}, err
		}
		if taken := p.acquire(now, f, limits, k, records); len(taken.Deliveries) > 0 {
			p.mu.announcement.unproven = false
			return taken, nil
		}
		if cost += k.bytes() + seeBytes*k.decoded; cost > scanBytes {
			p.mu.further = true
			return Taken{}, nil
		}
	}
}

// withholdsJobs reports whether nothing may be delivered now. While results cannot be stored, a delivered job could not be
// acknowledged. The caller holds mu.
func (p *Partition) withholdsJobs() bool {
	return p.leaving.Load() > 0 || p.hub.stopping.Load() || p.mu.resultsFailure != "" || p.mu.share.EndingBytes() > maxUnstoredResultBytes
}

// sameKeySpan is among how many records a fetch with Limits.SameKey looks for those of one key.
const sameKeySpan = 1000

// errLogStart says that the records to read were deleted from the log. The state machine has been
// told, so the caller can ask it again where to read.
var errLogStart = errors.New("the log begins later")

// read puts batches from the offset first on into k, with their keys and delays if the group needs
// them. The caller holds mu.
func (p *Partition) read(k *logScan, first, last int64, f *Fetch, few bool) (log.Range, error) {
	records, err := p.find(k, first, last, f, few)
	if start := p.log.LogStartOffset(); errors.Is(err, kerr.OffsetOutOfRange) && first < start {
		p.mu.share.LogStarts(start)
		return log.Range{}, errLogStart
	}
	if d := downloadOf(err); d != nil {
		p.awaitDownload(d)
	}
	if err != nil {
		return log.Range{}, err
	}
	p.endAtClaims(k)
	if err := p.readContents(k, records); err != nil {
		records.Release()
		return log.Range{}, protocol.Errorf(kerr.KafkaStorageError, "%v", err)
	}
	return records, nil
}

// find chooses batches for a fetch, from the cached batch positions or else from the log. few asks
// for a small read, because little of it may be deliverable. The caller holds mu.
func (p *Partition) find(k *logScan, first, last int64, f *Fetch, few bool) (log.Range, error) {
	follows := p.mu.config.FollowsLog()
	damaged := p.damaged.Load()
	if !damaged && (!follows || p.mu.recent.recall(&p.mu.places, first)) {
		if records, ok := p.findCached(k, first, last, f); ok {
			return records, nil
		}
	}
	least, scanTo, scanRecords := fewBytes, last, f.Limits.MaxRecords
	if follows { // all headers are scanned, to know where the part ends
		least, scanTo, scanRecords = partBytes, math.MaxInt64, math.MaxInt
		p.mu.recent.keep(&p.mu.places, p.mu.share.Start())
	}
	maxBytes := min(f.MaxBytes, max(least, min(f.Limits.MaxRecords, 1000)*recordBytes))
	if few {
		maxBytes = min(maxBytes, fewBytes)
	}
	r := p.log.Read(partition.FetchRequest{
		Offset: first, MaxBytes: maxBytes, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1,
		Committed: p.mu.config.Committed, Again: damaged,
	})
	if r.Err != nil {
		p.NoteDamage(r.Err)
		return log.Range{}, r.Err
	}
	if err := p.mu.places.find(r.Records, r.Aborted, k.buf, first, scanTo, scanRecords); err != nil {
		r.Records.Release()
		p.mu.places = places{}
		err = protocol.Errorf(kerr.CorruptMessage, "%v", err)
		p.NoteDamage(err)
		return log.Range{}, err
	}
	k.choose(&p.mu.places, first, last, f.Limits.MaxRecords, f.MaxBytes)
	return r.Records, nil
}

// findCached is like find, but looks only in the part of the log that was read last. The caller
// holds mu.
func (p *Partition) findCached(k *logScan, first, last int64, f *Fetch) (log.Range, bool) {
	s := &p.mu.places
	if first < p.log.LogStartOffset() || first < s.from || s.records.Len() == 0 {
		return log.Range{}, false
	}
	records, ok := s.records.Hold()
	if !ok {
		return log.Range{}, false
	}
	for {
		if k.choose(s, first, last, f.Limits.MaxRecords, f.MaxBytes) {
			return records, true
		}
		if s.looked >= records.Len() || s.findMore(records, k.buf, first, last, f.Limits.MaxRecords) != nil {
			records.Release()
			return log.Range{}, false
		}
	}
}

// Acknowledge applies a member's acknowledgements. It calls done once, possibly before it returns:
// with nil when they are stored, or with the reason why they were refused.
func (p *Partition) Acknowledge(member string, acks []share.Acknowledgement, done func(error)) {
	p.submit(acknowledgement{member: member, acks: acks, done: done, anyway: isSingle(acks)})
}

// isSingle reports whether acks are about one record. A refusal for its stop then holds up nothing else, and the member
// has answered.
func isSingle(acks []share.Acknowledgement) bool {
	return len(acks) == 1 && acks[0].First == acks[0].Last
}

// AcknowledgeDespiteStops is like Acknowledge. But after the error for a stopped delivery, the other acknowledgements count.
func (p *Partition) AcknowledgeDespiteStops(member string, acks []share.Acknowledgement, done func(error)) {
	p.submit(acknowledgement{member: member, acks: acks, done: done, anyway: true})
}

func (p *Partition) submit(a acknowledgement) {
	p.mu.Lock()
	defer p.unlock()
	switch err := p.usable(); err {
	case nil:
		p.acknowledge(a)
	case errLoading: // wait for the stored state, which may have the member's lock
		p.mu.early = append(p.mu.early, a)
	default:
		p.answer([]any{a.done}, err)
	}
}

// acknowledgement holds the arguments of Acknowledge.
type acknowledgement struct {
	member   string
	acks     []share.Acknowledgement
	done     func(error)
	anyway   bool // see share.Partition.AcknowledgeAnyway
	separate bool // see AcknowledgeSeparately
}

// acknowledge is Acknowledge for callers that hold mu.
func (p *Partition) acknowledge(a acknowledgement) {
	now := p.hub.now()
	done, refused := p.mu.share.Acknowledge(now, a.member, a.acks, a.done)
	switch {
	case refused == nil:
		if !done && (a.separate || slices.ContainsFunc(a.acks, hasResult)) { // the member may have to repeat these
			p.rememberSeparate(&a)
		}
		if p.mu.members != nil {
			p.measure(now, a.member, worked(a.acks))
		}
		if done {
			p.answer([]any{a.done}, nil)
		}
	case refused.Kind == share.Stopped:
		defer p.resetPace(now, a.member)
		stopped := queuewire.Fail(kerr.InvalidRecordState, refused.Cause, "%s", refused.Text)
		if !a.anyway || p.mu.share.AcknowledgeAnyway(a.acks, func(err error) { a.done(cmp.Or(err, error(stopped))) }) {
			p.answer([]any{a.done}, stopped)
		}
	case p.repeatsSeparate(&a):
		if p.mu.share.Stored(a.done) {
			p.answer([]any{a.done}, nil)
		}
	case refused.Kind == share.InvalidRecordState:
		p.resetPace(now, a.member)
		p.answer([]any{a.done}, queuewire.Fail(kerr.InvalidRecordState, refused.Cause, "%s", refused.Text))
	default:
		p.answer([]any{a.done}, protocol.Errorf(kerr.InvalidRequest, "%s", refused.Text))
	}
}

// Current reports whether this node has led the partition since its state was loaded.
func (p *Partition) Current() bool {
	p.mu.Lock()
	if p.usable() != nil {
		p.unlock()
		return false
	}
	p.mu.Unlock() // nothing has changed, so the work of p.unlock is not needed
	return true
}

// Return releases records that were acquired for a member but never sent to it. The delivery does
// not count.
func (p *Partition) Return(member string, deliveries []share.Delivery) {
	acks := make([]share.Acknowledgement, len(deliveries))
	for i, d := range deliveries {
		acks[i] = share.Acknowledgement{First: d.First, Last: d.Last, Verdicts: []share.Verdict{share.Return}}
	}
	p.Acknowledge(member, acks, func(error) {}) // an error means that the member has lost them anyway
}

// Leave releases what a member has acquired, because its session ended. If the session ends because
// the node stops, the member keeps its locks for the next leader.
func (p *Partition) Leave(member string) { p.leave(member, (*share.Partition).Leave) }

// Disconnect is Leave for a session that has ended with its connection.
func (p *Partition) Disconnect(member string) { p.leave(member, (*share.Partition).Disconnect) }

func (p *Partition) leave(member string, end func(*share.Partition, time.Time, string)) {
	p.mu.Lock()
	defer p.unlock()
	if p.usable() == nil && !p.hub.stopping.Load() {
		end(p.mu.share, p.hub.now(), member)
		delete(p.mu.members, member)
		delete(p.mu.separate, member)
	}
}

// unlock releases mu, after it has started whatever the caller's changes have made possible: it
// saves the state, serves waiting fetches, writes dead letters and sets the timer. So no caller can
// forget one of these. Callbacks run last, without mu.
func (p *Partition) unlock() {
	if p.mu.gone == nil && p.mu.share != nil && p.mu.share.Err() != nil {
		p.fail(protocol.Errorf(kerr.KafkaStorageError, "%v", p.mu.share.Err()))
	}
	if p.mu.gone == nil && p.mu.share != nil {
		p.save()
		p.startResults()
		if l := p.mu.permits; l != nil {
			p.resumeKeys(l)
			p.serve()
			p.askPermits(l)
		} else {
			p.serve()
		}
		p.announce()
		p.startClaims()
		p.limitLength()
		p.startDeadLetters()
		p.arm()
		if p.mu.line.Len() > 0 {
			p.save() // serving may have changed something, too
		}
		p.follow()
		if p.mu.further && p.mu.line.Len() > 0 || p.mu.aheadTo != 0 && !p.mu.share.Full() && !p.downloading() {
			p.poke() // go on later, so that other callers can take mu
		}
		p.mu.further = false
		p.setMemory(p.mu.share.Memory())
		p.limitHistories()
		p.collectCounters()
	}
	calls := p.mu.calls
	p.mu.calls = nil
	p.mu.Unlock()
	for _, call := range calls {
		call()
	}
}

// setMemory tells the hub how many bytes the partition uses. The caller holds mu.
func (p *Partition) setMemory(bytes int64) {
	p.hub.addMemory(bytes - p.mu.memory)
	p.mu.memory = bytes
}

// arm sets the timer. The caller holds mu.
func (p *Partition) arm() {
	at, ok := p.mu.share.Deadline()
	if retry := p.nextAttempt(); !retry.IsZero() && (!ok || retry.Before(at)) {
		at, ok = retry, true
	}
	if l := p.mu.permits; l != nil {
		at, ok = l.deadline(p.hub.now(), at, ok)
	}
	if !ok || !p.mu.armed.IsZero() && !at.Before(p.mu.armed) {
		return
	}
	p.mu.armed = at
	if p.mu.timer == nil {
		p.mu.timer = time.AfterFunc(at.Sub(p.hub.now()), p.tick)
		return
	}
	p.mu.timer.Reset(at.Sub(p.hub.now()))
}

// tick handles expired locks and delays. The timer calls it.
func (p *Partition) tick() {
	p.mu.Lock()
	defer p.unlock()
	p.mu.armed = time.Time{}
	if p.usable() == nil {
		p.mu.share.Tick(p.hub.now())
	}
}

// Advanced says that records were committed (partition.Waiter).
func (p *Partition) Advanced(int) { p.poke() }

// poke schedules a call of turn, for callers that must not wait for mu.
func (p *Partition) poke() {
	if p.poked.CompareAndSwap(false, true) {
		p.hub.wg.Go(p.turn)
	}
}

// turn reads ahead, and serves the waiting fetches (in unlock).
func (p *Partition) turn() {
	p.poked.Store(false)
	p.mu.Lock()
	defer p.unlock()
	if p.usable() == nil { // usable discards the partition if another node leads
		p.follow()
		p.readOn()
	}
}

// answer calls the callbacks of acknowledgements with err, after mu is released. The caller holds
// mu.
func (p *Partition) answer(tokens []any, err error) {
	p.mu.calls = append(p.mu.calls, func() {
		for _, done := range tokens {
			done.(func(error))(err)
		}
	})
}

// LockDuration returns the group's lock duration, or 0 if the state is not loaded yet.
func (p *Partition) LockDuration() time.Duration { return time.Duration(p.lock.Load()) }

// MaxRunning returns the group's longest running time, or 0 if it has none or the state is not loaded yet.
func (p *Partition) MaxRunning() time.Duration { return time.Duration(p.maxRunning.Load()) }

// configure applies configs of the group. The caller holds mu.
func (p *Partition) configure(cfg share.Config) {
	if cfg.Length.On && p.hub.cfg.Partitions != nil {
		cfg.Length = cfg.Length.Part(int64(p.key.Partition), int64(max(1, p.hub.cfg.Partitions(p.key.Topic))))
	}
	if cfg.EndDelays && p.mu.config.Later { // Kafka's config tools cannot show this
		p.hub.cfg.Logger.Warn("delays were turned off, so any delayed jobs are ready now", "topic", p.hub.topicName(p.key), "group", p.key.Group, "partition", p.key.Partition)
	}
	p.mu.share.SetConfig(cfg)
	if p.mu.config.Committed != cfg.Committed {
		p.mu.places, p.mu.recent = places{}, recentPlaces{} // the isolation level decides which batches are delivered
	}
	if cfg.Later && !p.mu.config.Later || cfg.Priorities && !p.mu.config.Priorities || cfg.Expiry.Headers && !p.mu.config.Expiry.Headers {
		p.mu.warning = ""
	}
	if cfg.Dedup != p.mu.config.Dedup {
		p.mu.claims.to, p.mu.warning = p.mu.share.NextClaim(0), ""
	}
	p.configureLimits(cfg.Limits)
	startsReplacing := cfg.ReplaceFor > 0 && p.mu.config.ReplaceFor == 0
	p.mu.config = cfg
	if startsReplacing {
		p.mu.share.ReadBeforeDelivering(p.committedEnd())
	}
	p.watchLog()
	p.lock.Store(int64(cfg.LockDuration))
	p.maxRunning.Store(int64(cfg.MaxRunning))
	p.prioritized.Store(cfg.Priorities)
	p.mu.deadLetterWriter.reconfigured(p.hub.now())
}

// fail logs an unexpected error and discards the partition. The caller holds mu.
func (p *Partition) fail(why error) {
	p.hub.cfg.Logger.Error("the state of a share group cannot be read or stored; it is loaded again",
		"group", p.key.Group, "topic", p.hub.topicName(p.key), "partition", p.key.Partition, "error", why)
	p.discard(why)
}

// discard throws the partition away, because its state may be wrong, or because another
// node leads it now. The caller holds mu.
func (p *Partition) discard(why error) {
	if p.mu.gone != nil {
		return
	}
	p.mu.gone = why
	p.setMemory(0)
	p.setHistoryBytes(0)
	p.endAhead()
	p.endAdmission()
	p.cancel()
	if p.mu.timer != nil {
		p.mu.timer.Stop()
	}
	p.watchLog()
	p.hub.forget(p)
	if p.mu.share != nil {
		p.answer(p.mu.share.Unanswered(), why)
	}
	for _, early := range p.mu.early {
		p.answer([]any{early.done}, why)
	}
	for e := p.mu.line.Front(); e != nil; e = e.Next() {
		if w := e.Value.(*Wait); w.end(p, Taken{}, why) {
			p.mu.calls = append(p.mu.calls, w.wake)
		}
	}
	p.mu.line.Init()
}
