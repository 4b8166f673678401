package share

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// modelRecord is what the naive model knows of a record.
type modelRecord struct {
	status          Status
	deliveries      int
	interruptions   int
	losses          int                 // workers that were lost in a row
	shuttingDown    bool                // its member has said so
	alone           bool                // its member has confirmed that it has no other job
	notAlone        bool                // its member has withdrawn that at this leader
	outlived        bool                // its member has answered after it had run for too long
	past            []queuewire.Attempt // only outcome and Counted are set
	member          string
	at              time.Time // the lock's end, or when it is available again
	since           time.Time // when it was acquired; zero: before the leader began
	stored          bool      // its state is durable
	lockStored      bool      // its lock is stored
	in              Transaction
	exists          bool      // the log has a record at this offset
	later           time.Time // its producer asked for a later delivery
	key             uint64    // 0: none
	priority        uint8
	redriven        bool // an operator has brought it back
	rescheduled     bool // an operator has set its time
	failure         string
	began           time.Time // when its running time began; zero: its member has not reported that yet
	stop            Stop
	snoozed         bool // its delay is that of a Snooze
	finishedDurably bool // it was done with, and that stored, or it was discarded: nobody waits for it
}

// model holds a Partition against a slice with one entry for each record.
type model struct {
	t       *rapid.T
	now     time.Time
	cfg     Config
	p       *Partition
	records []modelRecord // from offset 0 on
	batches []Read        // of the log
	log     int64         // its start

	round     []int64 // offsets that changed since the last Flush
	writing   []int64 // offsets that are being stored
	stored    *Stored // what the log of states has, gathered
	flying    State
	answers   map[int]bool // tokens that wait; true: their write is on its way
	token     int
	paging    bool // pages are tiny, so that most runs are in one
	deadTopic deadTopic
	removal   modelRemoval
	turns     modelTurns
	running   modelRunning
	open      int64 // deliveries that have not ended, by the counters

	acceptedBy map[Transaction]modelAcceptor

	behind  map[int64]bool // records that have failed often, and wait for the others
	lapEnd  int64          // the end of the log when the first of them went behind
	tail    map[int64]bool // records of the previous lap that wait for its other records
	tailEnd int64          // the offset after the last record of that lap
}

var modelMembers = []string{"a", "b", "c"}

func newModel(t *rapid.T) *model {
	m := &model{
		t: t, now: time.Unix(1_700_000_000, 0), answers: map[int]bool{}, behind: map[int64]bool{}, tail: map[int64]bool{}, stored: &Stored{},
		deadTopic: deadTopic{last: map[int64]int64{}, records: map[int64]bool{}, again: map[int64]bool{}},
		cfg: Config{
			LockDuration:  30 * time.Second,
			DeliveryLimit: rapid.SampledFrom([]int{1, 2, 3, 5}).Draw(t, "limit"),
			MaxAcquired:   rapid.SampledFrom([]int{3, 20, 1000}).Draw(t, "max acquired"),
			DeadLetters:   rapid.Bool().Draw(t, "dead letters"),
			Later:         true,
			Ordered:       rapid.Bool().Draw(t, "ordered"),
			BehindAfter:   rapid.IntRange(0, 2).Draw(t, "behind after"),
			MaxRunning:    drawMaxRunning(t),

			RecordsAttempts: rapid.IntRange(0, 3).Draw(t, "records attempts") > 0,
		},
	}
	if rapid.Bool().Draw(t, "backoff") {
		m.cfg.Backoff = func(n int) time.Duration { return time.Duration(n) * 10 * time.Second }
	}
	m.acceptedBy = map[Transaction]modelAcceptor{}
	m.drawTurns()
	m.drawRemoval()
	m.p = New(m.now, m.cfg, State{})
	m.p.FollowLogEnd(m.logEnd)
	return m
}

func (m *model) logEnd() int64 { return int64(len(m.records)) }

// checkLap checks, after Next, that records stay behind for exactly as long as one waits that was in the
// log when the first of them went there. A held key may end that earlier. After order by key was turned
// off, a record may get its place back early. A lap also waits for the tail of the previous one, and until
// it can be rotated.
func (m *model) checkLap() {
	if m.cfg.Priorities || m.cfg.Fair {
		m.checkLapsInTurns()
		return
	}
	over := m.laps().lap.empty()
	if len(m.tail) > 0 {
		m.checkTail(m.laps().tail.empty() || over && len(m.behind) > 0)
	}
	if len(m.behind) == 0 {
		return
	}
	waits := m.waitsBelow(m.lapEnd)
	if over && waits && m.p.HeldKeys() == 0 || !over && !waits && !m.p.wasOrdered && len(m.tail) == 0 && !m.awaitsRotation() {
		m.t.Fatalf("the lap of %v is over: %v; a record below %d waits: %v", m.behind, over, m.lapEnd, waits)
	}
	if !over {
		return
	}
	m.tailEnd = 0
	for offset, behind := range m.behind {
		if _, ok := m.laps().tail.records.within(offset, offset); ok {
			m.tail[offset] = behind
		}
		m.tailEnd = max(m.tailEnd, offset+1)
	}
	clear(m.behind)
	if len(m.tail) > 0 {
		m.checkTail(false)
	}
}

// laps returns those of a group without priorities.
func (m *model) laps() *laps { return cmp.Or(m.p.laps[0], &laps{}) }

// checkLapsInTurns checks, after Next, that a record which is due stays behind only while another one with its priority
// waits. In a fair group, that is one with its key, unless it may have crashed its member.
func (m *model) checkLapsInTurns() {
	if m.p.seenBelow() < m.logEnd() {
		return
	}
	for offset := m.p.Start(); offset < m.p.End(); offset++ {
		r, own := m.p.at(offset), m.lane(offset)
		if !r.available() || !r.blocked || r.held() || m.cfg.Ordered {
			continue
		}
		shared := m.p.laps[own.priority()]
		waitsFor := func(other int64) bool { return m.lane(other).priority() == own.priority() }
		switch {
		case m.p.keyLaps[own] != nil: // it ends in the key's next turn
			if _, listed := m.p.turns.firstStart(own); !listed {
				m.t.Fatalf("offset %d is behind its key, which has no turn to come", offset)
			}
		case shared == nil || !m.p.tooEarlyToRotate(&shared.lap) && !slices.ContainsFunc(m.waiting(), waitsFor):
			m.t.Fatalf("offset %d stays behind, though no record with its priority waits", offset)
		}
	}
}

// checkTail checks that the tail of a lap waits for exactly as long as a record below the lap's last one does.
func (m *model) checkTail(over bool) {
	waits := m.waitsBelow(m.tailEnd)
	if over && waits && m.p.HeldKeys() == 0 || !over && !waits && !m.p.wasOrdered {
		m.t.Fatalf("the tail %v is over: %v; a record below %d waits: %v", m.tail, over, m.tailEnd, waits)
	}
	if over {
		clear(m.tail)
	}
}

// leaveLap notes that an operator has given a record its place back. Its lap goes on.
func (m *model) leaveLap(offset int64) {
	if m.behind[offset] {
		m.behind[offset] = false
	}
	if m.tail[offset] {
		m.tail[offset] = false
	}
}

// waitsBelow reports whether a record below end is unseen, or is ready and has not gone behind.
func (m *model) waitsBelow(end int64) bool {
	waits := m.p.seenBelow() < end
	for offset := m.p.Start(); offset < min(end, m.p.End()); offset++ {
		waits = waits || !m.behind[offset] && !m.tail[offset] && m.p.at(offset).ready()
	}
	return waits
}

// awaitsRotation reports whether the suspect of a lap is not stored yet, or no record of the lap is due.
func (m *model) awaitsRotation() bool {
	due := func(offset int64) bool {
		return m.records[offset].status == Available && !m.records[offset].at.After(m.now)
	}
	if suspect := m.laps().lap.suspect.offset; due(suspect) {
		return m.laps().lap.together && !m.records[suspect].stored
	}
	for offset, behind := range m.behind {
		if behind && due(offset) {
			return false
		}
	}
	return m.laps().lap.together
}

// publish adds a record batch to the log, some with holes in front of them.
func (m *model) publish() {
	if rapid.IntRange(0, 9).Draw(m.t, "hole") == 0 {
		m.records = append(m.records, make([]modelRecord, 3)...)
	}
	b := Read{First: int64(len(m.records))}
	for range rapid.IntRange(1, 12).Draw(m.t, "records") {
		r := modelRecord{exists: true}
		if rapid.IntRange(0, 7).Draw(m.t, "delay") == 0 {
			r.later = m.now.Add(time.Duration(rapid.IntRange(1, 90).Draw(m.t, "seconds")) * time.Second)
			b.Later = append(b.Later, Later{Offset: int64(len(m.records)), NotBefore: r.later})
		}
		if r.key = uint64(rapid.IntRange(0, 3).Draw(m.t, "key")); r.key != 0 {
			b.Keys = append(b.Keys, Keyed{int64(len(m.records)), r.key})
		}
		m.prioritize(&r, &b)
		m.limit(&b)
		m.records = append(m.records, r)
	}
	b.Last = int64(len(m.records)) - 1
	m.batches = append(m.batches, b)
}

func (m *model) fetch() {
	first, last, ok := m.p.Next(m.now)
	acquired := 0
	for _, r := range m.records {
		if r.status == Acquired && (r.at.After(m.now) || r.in.ID != "") {
			acquired++
		}
	}
	m.time()
	if ok != (acquired < m.cfg.MaxAcquired && !m.cfg.Paused) {
		m.t.Fatalf("Next says %v with %d records acquired of %d; paused: %v", ok, acquired, m.cfg.MaxAcquired, m.cfg.Paused)
	}
	if !ok {
		return
	}
	m.checkLap()
	read := m.reading(first, last, 3)
	member := rapid.SampledFrom(modelMembers).Draw(m.t, "member")
	limits := Limits{
		MaxRecords:    rapid.IntRange(0, 15).Draw(m.t, "max records"),
		Exact:         rapid.Bool().Draw(m.t, "exact"),
		BatchRecords:  rapid.IntRange(1, 10).Draw(m.t, "batch records"),
		Most:          rapid.Int64Range(0, 12).Draw(m.t, "most"),
		SameKey:       rapid.Bool().Draw(m.t, "same key"),
		ReportsStarts: rapid.Bool().Draw(m.t, "reports starts"),
		Worker:        Worker{Name: member, Isolates: member != releasedMember},
	}
	if rapid.Bool().Draw(m.t, "finds other batches") {
		limits.Find = func(offset int64) (int64, bool) { return offset, m.records[offset].exists }
		limits.ReadOn = func(first, last int64) (Reading, bool) {
			more := m.reading(first, last, 3)
			return more, more.To > first
		}
	}
	total := 0
	deliveries := m.p.Acquire(m.now, member, read, limits)
	if limits.SameKey && m.cfg.Ordered {
		slices.SortFunc(deliveries, func(a, b Delivery) int { return int(a.First - b.First) })
	}
	for _, d := range deliveries {
		for offset := d.First; offset <= d.Last; offset++ {
			r := &m.records[offset]
			if r.status != Available || !r.stored && r.deliveries > 0 || r.at.After(m.now) || offset < first && m.p.turns == nil {
				m.t.Fatalf("offset %d is delivered, though it is %+v", offset, *r)
			}
			if r.deliveries == 0 && r.later.After(m.now) && !r.rescheduled && !r.redriven {
				m.t.Fatalf("offset %d is delivered %v early", offset, r.later.Sub(m.now))
			}
			m.inOrder(offset, func(other int64) bool { return limits.SameKey && other < offset && delivered(deliveries, other) })
			m.inTime(offset)
			inOneLap := !m.cfg.Priorities && !m.cfg.Fair // otherwise the model does not know when laps end
			if (m.behind[offset] || m.tail[offset]) && inOneLap && !m.p.wasOrdered {
				m.t.Fatalf("offset %d is delivered, though it has gone behind the records below %d", offset, m.lapEnd)
			}
			if m.deadTopic.records[offset] && !m.deadTopic.again[offset] {
				m.t.Fatalf("offset %d is delivered, though it is a dead letter", offset)
			}
			if r.deliveries++; int(d.Deliveries) != r.deliveries {
				m.t.Fatalf("offset %d is delivered with count %d, want %d", offset, d.Deliveries, r.deliveries)
			}
			r.status, r.member, r.at, r.since = Acquired, member, m.now.Add(m.cfg.LockDuration), m.now
			r.began = m.now
			m.checkMarks(d, r)
			r.shuttingDown = false
			r.outlived = false
			r.alone = false
			r.notAlone = false
			if (limits.ReportsStarts || d.Losses > 0) && !m.cfg.NoRenewal {
				r.began = time.Time{}
			}
			r.stop, r.snoozed = 0, false
			acquired++
			total++
		}
	}
	if acquired > m.cfg.MaxAcquired || limits.Exact && total > limits.MaxRecords || limits.Most > 0 && int64(total) > limits.Most {
		m.t.Fatalf("%d records acquired, %d of them by this fetch with limits %+v of %d", acquired, total, limits, m.cfg.MaxAcquired)
	}
	m.holes()
	m.expiries()
	m.inTurn(deliveries, limits.SameKey && m.cfg.Ordered)
}

func delivered(deliveries []Delivery, offset int64) bool {
	return slices.ContainsFunc(deliveries, func(d Delivery) bool { return d.First <= offset && offset <= d.Last })
}

// inOrder checks that a record is delivered after all earlier ones with its key are done, and
// while nobody has a later one. Earlier ones may come along with it. If keys are taken in batches, a
// retry and the records that come along with it need not wait for later ones.
func (m *model) inOrder(offset int64, along func(other int64) bool) {
	key := m.records[offset].key
	retry := m.records[offset].deliveries > 0
	for other := m.log; other < int64(len(m.records)) && m.cfg.Ordered && key != 0; other++ {
		r := &m.records[other]
		if !r.exists || r.key != key {
			continue
		}
		if along(other) {
			retry = retry || r.deliveries > 1
			continue
		}
		if other > offset && retry && m.p.inBatches() {
			return
		}
		if other < offset && !r.finishedDurably || other != offset && r.status == Acquired {
			m.t.Fatalf("offset %d is delivered, though %d has the same key and is %+v", offset, other, *r)
		}
	}
}

// time lets locks run out, or be stored.
func (m *model) time() {
	for offset := range m.records {
		m.overrun(int64(offset))
		switch r := &m.records[offset]; {
		case r.status != Acquired || r.in.ID != "":
		case !r.at.After(m.now):
			m.lose(int64(offset))
		case m.now.Sub(r.since) >= storeLockAfter:
			m.storeLocks(int64(offset))
		}
	}
}

func (m *model) storeLocks(offset int64) {
	if r := &m.records[offset]; !r.lockStored {
		r.stored, r.lockStored = false, true
		m.round = append(m.round, offset)
	}
}

// handOver has all locks stored.
func (m *model) handOver() {
	m.time()
	for offset, r := range m.records {
		if r.status == Acquired && r.in.ID == "" {
			m.records[offset].lockStored = r.lockStored && m.cfg.MaxRunning == 0
			m.storeLocks(int64(offset))
		}
	}
	if m.token++; !m.p.KeepLocks(m.now, m.token) {
		m.await()
	}
}

// see has records read that nobody has asked for.
func (m *model) see() {
	m.p.Tick(m.now)
	m.time()
	if first, last, ok := m.p.NextUnseen(); ok {
		m.p.See(m.now, m.reading(first, last, 3))
		m.holes()
	}
}

// reading returns at most that many batches of the log.
func (m *model) reading(first, last int64, batches int) Reading {
	read := Reading{From: first, To: first}
	for _, b := range m.batches {
		if b.Last >= first && read.To <= last && len(read.Batches) < batches && b.Last >= m.log {
			read.Batches, read.To = append(read.Batches, b), b.Last+1
		}
	}
	return read
}

// holes notes that holes which were read over are finished. At the end none may be left.
func (m *model) holes() {
	for offset := range m.p.End() {
		if r := &m.records[offset]; !r.exists && r.status == Available && (offset < m.p.Start() || m.p.at(offset).status == Acknowledged) {
			r.status, r.stored = Acknowledged, false
			m.round = append(m.round, offset)
		}
	}
}

// release ends an attempt that has failed or is stopped.
func (m *model) release(offset int64, delay time.Duration) {
	outcome := queuewire.OutcomeFailed
	if m.records[offset].stop == Overran {
		outcome = queuewire.OutcomeTimedOut
	}
	m.account(offset, outcome, true)
	m.releaseTo(offset, delay, false)
}

func (m *model) releaseTo(offset int64, delay time.Duration, itsPlace bool) {
	r := &m.records[offset]
	attempts := r.deliveries - r.interruptions
	suspicion := attempts + r.interruptions/interruptionsOfFailure
	r.stored, r.lockStored, r.in = false, false, Transaction{}
	m.round = append(m.round, offset)
	switch {
	case offset < m.log || r.stop == Cancelled:
		r.status, r.at = Acknowledged, time.Time{}
	case attempts >= m.cfg.DeliveryLimit:
		m.giveUp(offset)
	default:
		r.status, r.at, r.failure = Available, time.Time{}, ""
		if r.stop == Overran {
			r.failure = queuewire.RanTooLong
		}
		if delay == 0 && m.cfg.Backoff != nil {
			delay = m.cfg.Backoff(max(suspicion, 1))
		}
		if delay > 0 {
			r.at = m.now.Add(delay)
		}
		if m.cfg.BehindAfter > 0 && suspicion >= m.cfg.BehindAfter && !m.cfg.Ordered && !itsPlace {
			m.goBehind(offset)
		}
	}
}

func (m *model) goBehind(offset int64) {
	if len(m.behind) == 0 {
		m.lapEnd = m.logEnd()
	}
	m.behind[offset] = true
	delete(m.tail, offset)
}

func (m *model) giveUp(offset int64) {
	r := &m.records[offset]
	r.status, r.at, r.lockStored = Acknowledged, time.Time{}, false
	if m.cfg.DeadLetters {
		r.status = Archiving
	}
}

var (
	modelExtensions = []Verdict{Extend, ExtendStarted, ExtendAlone, ExtendNotAlone, ExtendInShutdown, Abandon}
	// modelVerdicts has the common verdicts twice.
	modelVerdicts = append([]Verdict{Ack, Release, Reject, Snooze, Gap, Ack, Release, Reject, Return, Snooze, Skip, Interrupt, HandBack, ExtendAlone}, modelExtensions...)
)

func (m *model) acknowledge() {
	m.p.Tick(m.now)
	m.time()
	if len(m.records) == 0 {
		return
	}
	member := rapid.SampledFrom(modelMembers).Draw(m.t, "member")
	first := rapid.Int64Range(m.p.Start(), int64(len(m.records))).Draw(m.t, "first")
	if offset, ok := m.drawLocked(); ok && rapid.Bool().Draw(m.t, "its own") {
		first, member = offset, m.records[offset].member
	}
	last := first + rapid.Int64Range(0, 6).Draw(m.t, "more")
	types := []Verdict{rapid.SampledFrom(modelVerdicts).Draw(m.t, "verdict")}
	if rapid.Bool().Draw(m.t, "type each") {
		for range last - first {
			types = append(types, rapid.SampledFrom(modelVerdicts).Draw(m.t, "verdict"))
		}
	}
	refused := m.cfg.NoRenewal && slices.ContainsFunc(types, func(v Verdict) bool {
		return slices.Contains(modelExtensions, v) && v != ExtendInShutdown && v != Abandon
	})
	mine := last < m.p.End() && !refused
	for offset := first; offset <= last && mine; offset++ {
		mine = m.records[offset].status == Acquired && m.records[offset].member == member
	}
	m.token++
	options := Options{
		Delay: rapid.SampledFrom([]time.Duration{0, 0, None, 45 * time.Second}).Draw(m.t, "delay"),
		Lock:  rapid.SampledFrom([]time.Duration{0, None, 10 * time.Second, 2 * time.Minute}).Draw(m.t, "lock"),

		Reason: rapid.SampledFrom([]string{"", "timeout", "no such user"}).Draw(m.t, "reason"),
	}
	options.Ran = rapid.SampledFrom([]time.Duration{0, 0, time.Second, 25 * time.Second}).Draw(m.t, "ran")
	options.Interrupts = rapid.Bool().Draw(m.t, "interrupts")
	acks := []Acknowledgement{{First: first, Last: last, Verdicts: types, Options: options}}
	done, err := m.p.Acknowledge(m.now, member, acks, m.token)
	if mine && m.isStopped(acks[0], err) {
		if rapid.Bool().Draw(m.t, "all or none") {
			return
		}
		done, err = m.p.AcknowledgeAnyway(acks, m.token), nil
	}
	if (err == nil) != mine {
		m.t.Fatalf("acknowledgement of %d–%d by %s: %v; it is the member's: %v", first, last, member, err, mine)
	}
	if err != nil {
		return
	}
	changes := len(m.round)
	for i := range last - first + 1 {
		r := &m.records[first+i]
		t := types[min(i, int64(len(types)-1))]
		if m.answerStopped(first+i, t, options) {
			continue
		}
		if t == Snooze || t == Skip {
			m.snooze(first+i, t, options)
			continue
		}
		extends := slices.Contains(modelExtensions, t)
		if extends && options.Lock == None {
			m.release(first+i, None)
			continue
		}
		if extends {
			lock := options.Lock
			if lock == 0 {
				lock = m.cfg.LockDuration
			}
			if !m.cfg.NoRenewal {
				r.at = m.now.Add(lock)
			}
			if t == Abandon && !m.cfg.RecordsAttempts && r.deliveries > r.interruptions {
				r.interruptions++
			}
			r.notAlone = r.notAlone || t == ExtendNotAlone
			r.alone = !r.notAlone && (r.alone || t == ExtendAlone)
			r.shuttingDown = r.shuttingDown || (t == ExtendInShutdown || t == Abandon) && m.cfg.RecordsAttempts
			r.lockStored = false
			m.storeLocks(first + i)
			continue
		}
		r.lockStored = false
		switch t {
		case Ack:
			r.status, r.stored = Acknowledged, false
		case Gap:
			r.status, r.stored = Acknowledged, false
		case Reject:
			r.stored = false
			m.account(first+i, queuewire.OutcomeRejected, true)
			m.giveUp(first + i)
		case Interrupt:
			m.interrupt(first+i, options.Delay)
			continue
		case HandBack:
			m.interrupt(first+i, None)
			continue
		default:
			if t == Return && first+i >= m.log {
				r.status, r.stored, r.at = Available, false, time.Time{}
				m.account(first+i, queuewire.OutcomeNotStarted, false)
				break
			}
			m.release(first+i, options.Delay)
			r.failure = options.Reason
			continue
		}
		m.round = append(m.round, first+i)
	}
	if done != (len(m.round) == changes) {
		m.t.Fatalf("an acknowledgement with types %v is done before it is stored: %v", types, done)
	}
	if !done {
		m.answers[m.token] = false
	}
}

func (m *model) discard() {
	m.p.Tick(m.now)
	m.time()
	if len(m.records) == 0 || rapid.IntRange(0, 3).Draw(m.t, "seldom") > 0 {
		return
	}
	first := rapid.Int64Range(0, int64(len(m.records)-1)).Draw(m.t, "first")
	last := rapid.Int64Range(first, int64(len(m.records)-1)).Draw(m.t, "last")
	m.token++
	start := m.p.Start()
	done := m.p.Discard(m.now, first, last, m.token)
	for offset := max(first, start); offset <= last; offset++ {
		if r := &m.records[offset]; r.status == Available {
			r.status, r.stored, r.at, r.finishedDurably = Acknowledged, false, time.Time{}, true
			m.round = append(m.round, offset)
		}
	}
	if !done {
		m.await()
	}
}

// await notes that the newest token waits for all that was changed so far. If nothing else
// was, that is the write on its way.
func (m *model) await() { m.answers[m.token] = len(m.round) == 0 && m.writing != nil }

func (m *model) bringBack() {
	m.p.Tick(m.now)
	m.time()
	if m.p.End() == 0 || rapid.IntRange(0, 3).Draw(m.t, "seldom") > 0 {
		return
	}
	first := rapid.Int64Range(0, m.p.End()-1).Draw(m.t, "first")
	last := rapid.Int64Range(first, m.p.End()-1).Draw(m.t, "last")
	m.token++
	start := m.p.Start()
	hold := rapid.SampledFrom([]time.Duration{0, 0, 20 * time.Second}).Draw(m.t, "hold")
	for offset := max(first, start, m.log); offset <= last && hold == 0; offset++ {
		if r := m.p.at(offset); r.held() && r.deliveries == 0 {
			m.records[offset].at, m.records[offset].stored = time.Time{}, false
			m.round = append(m.round, offset)
		}
	}
	done := m.p.BringBack(m.now, first, last, hold, m.token)
	first = max(first, m.log)
	for offset := first; offset <= last || offset < start; offset++ {
		r := &m.records[offset]
		switch {
		case last < first || !r.status.finished():
			continue
		case offset <= last:
			*r = modelRecord{exists: r.exists, later: r.later, key: r.key, priority: r.priority}
			if r.redriven = true; hold > 0 {
				r.at = m.now.Add(hold)
				if r.later.After(r.at) { // the hold may take the place of the record's own delay
					r.later = r.at
				}
			}
			m.deadTopic.again[offset] = true
			m.leaveLap(offset)
		default:
			r.status, r.stored = Acknowledged, false
		}
		m.round = append(m.round, offset)
	}
	if !done {
		m.await()
	}
}

// failAgain has deliveries fail a few times in a row, which single steps seldom achieve.
func (m *model) failAgain() {
	for range 3 {
		m.fetch()
		for _, member := range modelMembers {
			m.leaveAs(member)
		}
		m.flush()
		m.written()
		m.check()
	}
}

func (m *model) leave() { m.leaveAs(rapid.SampledFrom(modelMembers).Draw(m.t, "member")) }

func (m *model) leaveAs(member string) {
	m.time()
	m.p.Leave(m.now, member)
	for in, by := range m.acceptedBy {
		m.acceptedBy[in] = modelAcceptor{by.member, by.left || by.member == member}
	}
	for offset := range m.records {
		if r := &m.records[offset]; r.status == Acquired && r.member == member {
			m.lose(int64(offset))
		}
	}
	m.expiries() // a record that has expired under its lock ends in the same write as its release
}

func (m *model) flush() {
	s, ok := m.p.Flush()
	if !ok {
		return
	}
	m.flying = State{Start: s.Start, Batches: append([]Batch(nil), s.Batches...), NextDeadLetter: s.NextDeadLetter, Producer: s.Producer}
	m.writing, m.round = m.round, nil
	for token := range m.answers {
		m.answers[token] = true
	}
}

func (m *model) written() {
	if m.writing == nil {
		return
	}
	m.time()
	m.stored.Apply(m.flying)
	again := map[int64]bool{}
	for _, offset := range m.round {
		again[offset] = true
	}
	for _, offset := range m.writing {
		r := &m.records[offset]
		r.stored = !again[offset]
		r.finishedDurably = r.finishedDurably || r.stored && (r.status.finished() || r.status == Archiving)
		// If an earlier record was brought back during the write, this one is written again. It is
		// finished in both writes, so no crash delivers it.
		r.finishedDurably = r.finishedDurably || offset < m.flying.Start && r.status.finished()
	}
	for _, b := range m.flying.Batches { // a dead letter that only gets a new number stays one
		for offset := b.First; offset <= b.Last && b.Status == Archiving; offset++ {
			r := &m.records[offset]
			r.finishedDurably = r.finishedDurably || r.status == Archiving && !r.redriven
		}
	}
	m.writing = nil
	for _, token := range m.p.Written(m.now) {
		if !m.answers[token.(int)] {
			m.t.Fatalf("acknowledgement %v is answered, though its write was not on its way", token)
		}
		delete(m.answers, token.(int))
	}
	for token, flying := range m.answers {
		if flying {
			m.t.Fatalf("acknowledgement %d is stored, and not answered", token)
		}
	}
}

// fail loses what is in memory, as when the leader changes.
func (m *model) fail() {
	if m.writing != nil && rapid.Bool().Draw(m.t, "the write arrived") {
		m.stored.Apply(m.flying)
	}
	stored := m.stored.State()
	m.p = Restore(m.now, 0, m.cfg, m.stored.Snapshot())
	m.p.FollowLogEnd(m.logEnd)
	clear(m.behind)
	clear(m.tail)
	m.p.LogStarts(m.log)
	m.writing, m.round = nil, nil
	m.deadTopic.known = false
	m.open = m.p.Count(Acquired)
	clear(m.answers)
	clear(m.acceptedBy)
	for offset := range m.records {
		r := &m.records[offset]
		*r = modelRecord{exists: r.exists, later: r.later, key: r.key, priority: r.priority, status: Available, stored: true}
		if int64(offset) < stored.Start {
			r.status, r.finishedDurably = Acknowledged, true
		}
	}
	for _, b := range stored.Batches {
		for offset := b.First; offset <= b.Last; offset++ {
			r := &m.records[offset]
			r.status, r.deliveries, r.at = b.Status, int(b.Deliveries), b.NotBefore
			r.interruptions = int(b.Interruptions)
			r.losses = int(b.Losses)
			r.alone = b.Attempt.Alone
			r.notAlone = false
			r.shuttingDown = b.Attempt.ShuttingDown
			r.past = outcomesOf(b.History)
			r.rescheduled, r.failure = b.Cause.isRescheduled(), b.Reason
			r.stop, r.snoozed = b.Stop, b.Cause.IsSnoozed()
			if b.Ran >= 0 {
				r.began = m.now.Add(-b.Ran)
			}
			if r.redriven = b.Cause.is(broughtBack); b.Owner != "" {
				r.status, r.member, r.lockStored = Acquired, b.Owner, true
				if grace := m.now.Add(failoverGrace); r.at.Before(grace) {
					r.at = grace
				}
			}
			if b.Transaction.ID != "" {
				r.status, r.member, r.in = Acquired, "transaction "+b.Transaction.ID, b.Transaction
			}
			r.finishedDurably = r.status != Available && r.status != Acquired
		}
	}
	for offset := range min(m.log, int64(len(m.records))) {
		if r := &m.records[offset]; r.status == Available {
			r.status, r.stored, r.finishedDurably = Acknowledged, false, true
			m.round = append(m.round, offset)
		}
	}
}

func (m *model) dropLog() {
	if m.log >= int64(len(m.records)) {
		return
	}
	m.p.Tick(m.now)
	m.time()
	m.log = rapid.Int64Range(m.log, min(m.log+8, int64(len(m.records)))).Draw(m.t, "log start")
	m.p.LogStarts(m.log)
	for offset := range m.log {
		if r := &m.records[offset]; r.status == Available {
			r.status, r.stored, r.at, r.finishedDurably = Acknowledged, false, time.Time{}, true
			m.round = append(m.round, offset)
		}
	}
}

// drain has one member accept everything: nothing may be left.
func (m *model) drain() {
	for _, producer := range []int64{1, 2} {
		m.p.EndTransaction(m.now, End{Producer: producer, Epoch: 9}, 0)
	}
	for key := range uint64(4) {
		m.p.ResumeKey(key)
	}
	m.cfg.Paused = false
	m.p.SetConfig(m.cfg)
	m.now = m.now.Add(time.Hour)
	end := int64(len(m.records))
	for range 3*end + 10 {
		if m.p.Start() == end && m.p.StoredStart() == end {
			return
		}
		m.now = m.now.Add(time.Minute) // what was just released is held back
		m.p.Written(m.now)
		m.p.Flush()
		m.p.Written(m.now)
		m.writeRemainingDeadLetters()
		first, last, ok := m.p.Next(m.now)
		if !ok {
			m.t.Fatalf("nothing can be acquired with %d records acquired", m.p.Count(Acquired))
		}
		read := m.reading(first, last, len(m.batches))
		for _, d := range m.p.Acquire(m.now, "d", read, Limits{MaxRecords: 10}) {
			if _, err := m.p.Acknowledge(m.now, "d", []Acknowledgement{{First: d.First, Last: d.Last, Verdicts: []Verdict{Ack}}}, 0); err != nil {
				m.t.Fatalf("a delivery cannot be accepted: %v", err)
			}
		}
	}
	m.t.Fatalf("start %d, stored %d of %d records; first run %+v", m.p.Start(), m.p.StoredStart(), end, m.p.runs.at(m.p.start))
}

// check compares all that is known.
func (m *model) check() {
	m.p.Tick(m.now)
	m.time()
	m.checkRemoval()
	var counts [Archiving + 1]int64
	for offset := m.p.Start(); offset < m.p.End(); offset++ {
		r, want := m.p.at(offset), m.records[offset]
		if r == nil || r.status != want.status || !r.status.finished() && int(r.deliveries) != want.deliveries {
			m.t.Fatalf("offset %d is %+v, want %+v", offset, r, want)
		}
		counts[r.status]++
	}
	for offset := range m.p.Start() {
		if r := m.records[offset]; !r.status.finished() {
			m.t.Fatalf("the start is %d, though offset %d is %+v", m.p.Start(), offset, r)
		}
	}
	if counts != m.p.counts {
		m.t.Fatalf("counts are %v, want %v", m.p.counts, counts)
	}
	c := m.p.TakeCounters()
	if m.open += c.Delivered - c.Accepted - c.Released - c.Returned - c.Rejected - c.TimedOut - c.Left - c.Snoozes - c.Overran - c.Cancelled; m.open != counts[Acquired] {
		m.t.Fatalf("counters say that %d deliveries have not ended, of which there are %d: %+v", m.open, counts[Acquired], c)
	}
	var seen [Archiving + 1]int64
	held, blocked := int64(0), int64(0)
	for _, i := range m.p.Look(m.now, m.p.Start(), 1<<20) {
		seen[i.Status] += i.Last - i.First + 1
		if r := m.records[i.First]; i.Status == Acquired && (i.Member != r.member || !i.Until.Equal(r.at)) {
			m.t.Fatalf("who looks sees %+v of %+v", i, r)
		}
		if i.Status == Available && !i.Until.IsZero() {
			held += i.Last - i.First + 1
		}
		if i.Blocked {
			blocked += i.Last - i.First + 1
		}
	}
	if counts[Acknowledged] = 0; seen != counts || held != m.p.Held() || blocked != m.p.Blocked() {
		m.t.Fatalf("who looks sees %v, %d held back; there are %v, %d", seen, held, counts, m.p.Held())
	}
	m.checkReady()
	m.checkRunning()
	m.checkHistories()
	m.checkTurns()
	if m.paging {
		m.p.pageOutAt = 0
		m.p.pageOutIfMany()
		return
	}
	var before *run
	for r := range overlapping(m.p.runs.at, m.p.start, m.p.end) {
		if before != nil && r.follows(before) {
			m.t.Fatalf("neighbours in the same state are two runs: %+v, %+v", before, r)
		}
		before = r
	}
}

// checkReady checks that no record is blocked without a reason, once all were seen.
func (m *model) checkReady() {
	if m.p.seenBelow() < m.p.End() {
		return
	}
	for offset := max(m.p.Start(), m.log); offset < m.p.End(); offset++ {
		if r := m.p.at(offset); r.status != Available || !r.blocked || m.behind[offset] || m.tail[offset] {
			continue
		}
		key, reason := m.records[offset].key, false
		for other, r := range m.records {
			leaving := !r.stored || int64(other) >= m.p.StoredStart() && int64(other) < m.p.Start()
			reason = reason || int64(other) != offset && r.key == key && (leaving || int64(other) < offset && !r.finishedDurably || r.status == Acquired)
		}
		if !reason || !m.cfg.Ordered || key == 0 {
			m.t.Fatalf("offset %d is blocked, and nothing comes before it", offset)
		}
	}
}

func TestRenewal(t *testing.T) {
	for _, refused := range []bool{false, true} {
		now := time.Unix(1_700_000_000, 0)
		p := New(now, Config{LockDuration: 30 * time.Second, DeliveryLimit: 5, MaxAcquired: 10, NoRenewal: refused}, State{})
		read := Reading{To: 3, Batches: []Read{{Last: 2}}}
		if d := p.Acquire(now, "a", read, Limits{MaxRecords: 3}); len(d) != 1 || d[0] != (Delivery{First: 0, Last: 2, Deliveries: 1}) {
			t.Fatalf("%+v", d)
		}
		now = now.Add(20 * time.Second)
		done, err := p.Acknowledge(now, "a", []Acknowledgement{{Last: 2, Verdicts: []Verdict{Extend}}}, nil)
		if (err != nil) != refused || done {
			t.Errorf("renewal with %v: %v, %v", refused, done, err)
		}
		p.Tick(now.Add(20 * time.Second))
		if held := p.Count(Acquired) == 3; held == refused {
			t.Errorf("held 40 seconds after the delivery: %v; renewal refused: %v", held, refused)
		}
	}
}

// A member that renews a record which another member has finished learns that it has lost it.
func TestRenewalOfAFinishedRecord(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: 30 * time.Second, DeliveryLimit: 5, MaxAcquired: 10}, State{})
	p.Acquire(now, "other", Reading{To: 1, Batches: []Read{{}}}, Limits{MaxRecords: 1})
	for _, c := range []struct {
		member  string
		says    Verdict
		refused bool
	}{{"other", Ack, false}, {"late", Extend, true}, {"late", Ack, false}} {
		if _, err := p.Acknowledge(now, c.member, []Acknowledgement{{Verdicts: []Verdict{c.says}}}, nil); (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// tinyPages makes pages so small that a few records fill them.
func tinyPages(t *testing.T) {
	usual := sizes
	t.Cleanup(func() { sizes = usual })
	sizes.pageBatches, sizes.openLeaves, sizes.liveRuns, sizes.fewestRuns, sizes.window = 8, 1, 1, 2, 1
}

func TestPartitionAgainstModel(t *testing.T) { againstModel(t, false) }

func TestPagedPartitionAgainstModel(t *testing.T) {
	tinyPages(t)
	againstModel(t, true)
}

func againstModel(t *testing.T, paging bool) {
	longtest.Check(t, func(t *rapid.T) {
		m := newModel(t)
		m.paging = paging
		t.Repeat(map[string]func(*rapid.T){
			"publish": func(*rapid.T) { m.publish() }, "fetch": func(*rapid.T) { m.fetch() },
			"fetch again": func(*rapid.T) { m.fetch() }, "acknowledge": func(*rapid.T) { m.acknowledge() },
			"acknowledge again":       func(*rapid.T) { m.acknowledge() },
			"accept in a transaction": func(*rapid.T) { m.acceptIn() }, "end a transaction": func(*rapid.T) { m.endTransaction() },
			"fail again": func(*rapid.T) { m.failAgain() }, "publish more": func(*rapid.T) { m.publish() },
			"leave": func(*rapid.T) { m.leave() }, "flush": func(*rapid.T) { m.flush() },
			"written": func(*rapid.T) { m.written() }, "write dead letters": func(*rapid.T) { m.writeDeadLetters() }, "write more dead letters": func(*rapid.T) { m.writeDeadLetters() },
			"move the dead letters": func(*rapid.T) { m.moveLetters() }, "set a dead letter aside": func(*rapid.T) { m.setAside() },
			"discard": func(*rapid.T) { m.discard() }, "bring back": func(*rapid.T) { m.bringBack() },
			"retry now":  func(*rapid.T) { m.retryNow() },
			"reschedule": func(*rapid.T) { m.reschedule() }, "show a job": func(*rapid.T) { m.showJob() },
			"list the delayed": func(*rapid.T) { m.listDue() },
			"cancel":           func(*rapid.T) { m.cancel() },
			"configure":        func(*rapid.T) { m.configure() }, "see": func(*rapid.T) { m.see() }, "hand over": func(*rapid.T) { m.handOver() },
			"order or not": func(t *rapid.T) {
				if rapid.IntRange(0, 5).Draw(t, "seldom") == 0 {
					m.cfg.Ordered = !m.cfg.Ordered
					m.p.SetConfig(m.cfg)
					clear(m.behind)
					clear(m.tail)
					for i := range m.records { // nobody has to wait for what was finished before
						r := &m.records[i]
						r.finishedDurably = r.finishedDurably || r.status != Available && r.status != Acquired
					}
				}
			},
			"turns or not": func(*rapid.T) { m.changeTurns() }, "hold a key": func(*rapid.T) { m.holdKey() },
			"remove or not": func(*rapid.T) { m.changeRemoval() }, "trim": func(*rapid.T) { m.trim() },
			"count running keys": func(*rapid.T) { m.countRunning() }, "drop duplicates": func(*rapid.T) { m.dropDuplicates() },
			"fail": func(*rapid.T) { m.fail() }, "drop the log": func(*rapid.T) { m.dropLog() },
			"wait": func(t *rapid.T) {
				m.now = m.now.Add(time.Duration(rapid.IntRange(1, 40).Draw(t, "seconds")) * time.Second)
			},
			"": func(*rapid.T) { m.check() },
		})
		m.drain()
	})
}
