// Package election decides which replicas of a node stand for election: those of partitions
// and that of the metadata. Raft's own timers are only the fallback.
package election

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/internal/detector"
)

// Times of elections. Replicas stand one after the other, the best one first. If two stand
// at once, they split the votes, and both wait for raft's own timers, which take seconds.
const (
	// turnPause is how long after the best replica the next one stands, if nobody leads by
	// then. Up to an eighth of it is taken off at random.
	turnPause = 200 * time.Millisecond

	// standingFor is how long the others wait for a replica that stands.
	standingFor = 150 * time.Millisecond

	// answerWait is how long the preferred voter waits for answers to a survey. Each next
	// one waits that much longer than the one before it. So two voters that cannot hear
	// each other do not stand at once. surveyAge is how old answers may be when a replica
	// decides by them.
	answerWait = 40 * time.Millisecond
	surveyAge  = 60 * time.Millisecond
	reportAge  = 250 * time.Millisecond

	// leaderlessPause is how long a group may be without a leader if no reason is known. An
	// election may be under way.
	leaderlessPause = 150 * time.Millisecond

	// freshPause is like turnPause for a new group. Nobody uses that one yet, and thousands
	// may be created at once.
	freshPause = time.Second

	// leaderlessWarning is how long a group may have no leader before the log reports it,
	// and the time between two reports.
	leaderlessWarning = 10 * time.Second
	warningPause      = time.Minute

	// standPauseMax is the longest pause between two attempts of one replica. The pauses
	// grow up to it.
	standPauseMax = 3 * time.Second
)

// surveyBackoff are the pauses between surveys that showed that nobody should stand.
var surveyBackoff = wait.Backoff{First: 50 * time.Millisecond, Max: 500 * time.Millisecond}

// Limits on the replicas of a node that stand for election at a time. If votes take long
// because of disks or distance, more elections at a time end sooner. If they take long
// because of the CPU, more only add to the load.
const (
	maxStanding     = 32  // that began within standingFor
	maxStandingSlow = 128 // in all
)

// tookMemory is how long it counts that an election was slow.
const tookMemory = 30 * time.Second

// Cause says why a replica stands.
type Cause string

// The causes, as in metrics.
const (
	causeSuspected Cause = "suspected" // the leader's node is silent or gone
	causeRestarted Cause = "restarted" // another process runs there
	causeResigned  Cause = "resigned"  // the leader gave up
	causeFresh     Cause = "fresh"     // the group is new
	CauseNoLeader  Cause = "no leader" // no reason is known
	causeTimeout   Cause = "timeout"   // an earlier attempt brought no leader
)

// Causes has all of them.
var Causes = []Cause{causeSuspected, causeRestarted, causeResigned, causeFresh, CauseNoLeader, causeTimeout}

// Replica is a replica that takes part in elections. It is a partition's or the metadata's.
type Replica interface {
	// View returns the group as the replica sees it, and false if the replica does not run.
	View() (View, bool)

	// Stand makes the replica stand for election at once, without asking others first. Its
	// term is above the given one, which others have reached. It returns false if that is
	// not possible now. It does not block.
	Stand(above uint64, cause string) bool

	// Followed returns the era in which a node's voter last confirmed that it follows this
	// replica in the term that it leads. 0 means that it has not, or that this replica does
	// not lead.
	Followed(node int32) (era uint64)

	// GiveUp ends the replica's leadership of a term. It does not wait for the disk.
	GiveUp(term uint64)

	// Hangs reports whether a write has taken so long that the disk counts as hanging. It
	// takes no lock that is held during a write.
	Hangs(now time.Time) bool
}

// seat is a group of which this node has a replica, as elections see it.
type seat struct {
	id codec.GroupID
	Replica

	void   uint64    // leaders of terms up to this one have resigned, or their process is gone
	led    uint64    // term in which this replica was last seen to lead; 0: it does not
	needed bool      // it won that term while its node was demoted, so no other replica could
	race   *race     // nil: there is a leader, or nothing can be done
	queued bool      // it waits for its turn to stand
	stood  time.Time // when it last stood
	until  time.Time // until when it counts as standing
}

// race is what happens while a group has no leader.
type race struct {
	cause   Cause
	began   time.Time
	term    uint64    // of this replica
	top     uint64    // newest known term of all replicas
	next    time.Time // when to go on
	asked   time.Time // when the voters were last asked; zero: not yet
	waits   bool      // for their answers
	told    Report    // what the voters were told about this replica then
	retold  int       // how often that changed before this replica could stand
	pause   time.Duration
	decided time.Time // since when a majority is known to have no leader; zero: it is not known
	hold    time.Time // leave other voters alone until then
	rounds  int       // how often this replica stood
	others  int       // how often another one was seen to stand
	reports map[int32]Report
}

// Elector decides which replicas stand for election, for all groups of which a node has a
// replica. It has no goroutine, lock or clock of its own.
//
// If a replica with a vote knows no living leader, it asks the other voters for their state
// and tells them its own (a survey). When a majority, itself included, has no leader, the
// replicas are ranked by their logs: last term first, then last index. If logs are equal,
// the group's order of preference decides. Replicas whose nodes are still opening replicas
// come last. The best one stands at once. If nobody leads or stands one turn later, the
// next one does.
//
// Every voter does this by itself. They come to the same result as long as the logs do not
// change meanwhile. If two stand at once, that costs a turn or two: neither gets a
// majority, and Raft takes the next term.
//
// All waits grow with the slack of the voters' nodes, and with the time that elections have
// taken lately. Otherwise an overloaded node would interrupt each election with the next.
type Elector struct {
	self     int32
	alive    func(node int32) bool
	slack    func(node int32) time.Duration
	stood    func(cause Cause)
	Retiring bool // this node is about to stop, so its replicas do not stand
	Abstains bool // this node has a fault, so it leads nothing that the other voters can lead without it
	Opening  bool // this node does not serve clients yet, so others stand first
	// Sound reports whether another node is running without a fault. It is called only while Abstains is set.
	Sound func(node int32) bool
	// Demoted has the nodes that lead only if the others cannot.
	Demoted []int32
	// RaisedBy is how much a restore has added to the terms, if all copies run. It is mostly 0.
	RaisedBy uint64

	Seats     map[codec.GroupID]*seat
	races     map[codec.GroupID]*seat
	warned    time.Time // when the log last said that groups have no leader
	queue     []*seat   // replicas that wait until another one has finished standing
	standing  []*seat
	took      time.Duration // how long replicas here have lately stood until they led
	tookAt    time.Time     // when the last one won
	changedAt time.Time     // when a node last went or came; an election that began earlier may have waited for it

	// What has to be sent to each node. Resignations go to all nodes.
	Asks, Answers map[int32][]Report
	Resigns       []Resigned
}

// New makes an Elector for a node. slack returns the extra time that a slow node gets. stood
// is called each time that a replica stands.
func New(self int32, alive func(int32) bool, slack func(int32) time.Duration, stood func(Cause)) *Elector {
	return &Elector{
		self: self, alive: alive, slack: slack, stood: stood,
		Seats: map[codec.GroupID]*seat{}, races: map[codec.GroupID]*seat{},
		Asks: map[int32][]Report{}, Answers: map[int32][]Report{},
	}
}

// jitter returns d with up to an eighth taken off at random.
func jitter(d time.Duration) time.Duration {
	return d - time.Duration(rand.Int64N(int64(d)/8+1))
}

// turnOf returns how long other voters wait for a replica that stands.
func turnOf(v View) time.Duration {
	if v.Fresh {
		return freshPause
	}
	return turnPause
}

// turn returns how long this replica waits for another one that stands. That grows with
// every attempt that brought no leader, because votes may take long on a slow disk.
func (r *race) turn(v View) time.Duration {
	return wait.Backoff{First: turnOf(v), Max: standPauseMax}.Pause(r.rounds + r.others)
}

// answerSlack returns the extra time for the answers of a group's voters.
func (e *Elector) answerSlack(v View) time.Duration {
	var most time.Duration
	for _, node := range v.Voters {
		most = max(most, e.slack(node))
	}
	return most
}

// standSlack returns the extra time for a replica that stands. Unlike an answer, a vote
// also waits for disks.
func (e *Elector) standSlack(v View, now time.Time) time.Duration {
	slack := e.answerSlack(v)
	if e.took > standingFor/2 && now.Sub(e.tookAt) < tookMemory {
		slack += min(2*e.took, detector.MaxSlack)
	}
	return slack
}

// won notes how long an election took. The estimate rises at once, and falls slowly.
func (e *Elector) won(took time.Duration, now time.Time) {
	if now.Sub(e.tookAt) >= tookMemory {
		e.took = 0
	}
	e.took = max(took, e.took-e.took/8)
	e.tookAt = now
}

// Add makes a replica take part in elections.
func (e *Elector) Add(id codec.GroupID, r Replica, now time.Time) {
	s := &seat{id: id, Replica: r}
	if old := e.Seats[id]; old != nil {
		e.endRace(old)
		s.void = old.void
	}
	e.Seats[id] = s
	e.Look(s, CauseNoLeader, now)
	if v, ok := s.View(); ok && s.race != nil && len(v.Voters) > 1 {
		s.race.next = now // ask at once who leads
	}
}

// Remove removes a group. If this replica led it, the others are told.
func (e *Elector) Remove(id codec.GroupID) {
	if s := e.Seats[id]; s != nil {
		e.followLead(s, View{}, false)
		e.endRace(s)
		delete(e.Seats, id)
	}
}

func (e *Elector) endRace(s *seat) {
	s.race, s.queued, s.until = nil, false, time.Time{}
	delete(e.races, s.id)
}

// hasLeader reports whether a living node leads the group.
func (e *Elector) hasLeader(s *seat, v View) bool {
	if v.Leader < 0 || v.Term <= s.void {
		return false
	}
	return v.Leader == e.self || e.alive(v.Leader)
}

// Look begins a race if the group has no leader, and ends it if it has one.
func (e *Elector) Look(s *seat, cause Cause, now time.Time) {
	v, ok := s.View()
	e.followLead(s, v, ok)
	if s.led != 0 && s.race != nil && s.race.rounds > 0 && !s.stood.Before(e.changedAt) {
		e.won(now.Sub(s.stood), now)
	}
	if !ok || !v.Voter || e.hasLeader(s, v) {
		e.endRace(s)
		return
	}
	if s.race != nil {
		return
	}
	s.race = &race{cause: cause, began: now, term: v.Term, next: now, reports: map[int32]Report{}}
	switch {
	case v.Fresh:
		s.race.cause = causeFresh
	case v.Leader >= 0 && v.Term > s.void:
		s.race.cause = causeSuspected
	case cause == CauseNoLeader:
		s.race.next = now.Add(jitter(leaderlessPause + e.answerSlack(v)))
	}
	e.races[s.id] = s
}

// hurry makes a race go on at once.
func (e *Elector) hurry(s *seat, cause Cause, now time.Time) {
	if s.race != nil {
		s.race.next = now
		if s.race.rounds == 0 && cause != CauseNoLeader && s.race.cause != causeFresh {
			s.race.cause = cause
		}
	}
}

// followLead notes whether this replica leads. If it stopped and no other leader is known,
// the others are told. They would not notice by themselves, because this node is alive.
func (e *Elector) followLead(s *seat, v View, ok bool) {
	if ok && v.Leads && v.Term > s.void {
		if s.led != v.Term {
			s.needed = slices.Contains(e.Demoted, e.self)
		}
		s.led = v.Term
		return
	}
	if s.led != 0 && (!ok || v.Term <= s.led) {
		e.Resigns = append(e.Resigns, Resigned{s.id, s.led})
		s.void = max(s.void, s.led)
	}
	s.led = 0
}

// LookAll checks all groups, in case something was missed.
func (e *Elector) LookAll(now time.Time) {
	for _, s := range e.Seats {
		e.Look(s, CauseNoLeader, now)
	}
}

// Leaderless returns how many groups have had no leader for a long time, and describes one
// of them. It returns zero if there are none, and between two reports.
func (e *Elector) Leaderless(now time.Time) (count int, such string) {
	if now.Sub(e.warned) < warningPause {
		return 0, ""
	}
	for _, s := range e.races {
		if now.Sub(s.race.began) < leaderlessWarning {
			continue
		}
		if count++; count == 1 {
			such = e.describe(s)
		}
	}
	if count > 0 {
		e.warned = now
	}
	return count, such
}

// describe returns what is known about a group without a leader.
func (e *Elector) describe(s *seat) string {
	v, _ := s.View()
	text := fmt.Sprintf("%v: this replica has entry %d of term %d, and is in term %d", s.id, v.Last, v.LastTerm, v.Term)
	for _, node := range v.Voters {
		r, known := s.race.reports[node]
		switch {
		case node == e.self:
		case known && r.Flags.Has(ReportHere):
			text += fmt.Sprintf("; the replica on node %d has entry %d of term %d, and is in term %d", node, r.last, r.lastTerm, r.Term)
		case known:
			text += fmt.Sprintf("; the replica on node %d is not running", node)
		default:
			text += fmt.Sprintf("; the state of the replica on node %d is unknown", node)
		}
	}
	return text
}

// HurryAll makes all races go on, because a missing node may be back.
func (e *Elector) HurryAll(now time.Time) {
	for _, s := range e.races {
		s.race.next = now
	}
}

// NodeChanged handles what became known about a node.
func (e *Elector) NodeChanged(c detector.Change, now time.Time) {
	e.changedAt = now
	if c.Kind == detector.Trusted {
		for _, s := range e.races {
			e.Look(s, CauseNoLeader, now)
		}
		e.HurryAll(now)
		return
	}
	for _, s := range e.Seats {
		v, ok := s.View()
		if !ok || v.Leader != c.Node && (v.Leader >= 0 || !slices.Contains(v.Voters, c.Node)) {
			continue
		}
		cause := causeSuspected
		if c.Kind == detector.Restarted {
			cause = causeRestarted
			s.void = max(s.void, v.Term)
		}
		e.Look(s, cause, now)
		e.hurry(s, cause, now)
	}
}

// Resigned handles a peer's message that it no longer leads some groups.
func (e *Elector) Resigned(list []Resigned, now time.Time) {
	for _, r := range list {
		s := e.Seats[r.group]
		if s == nil {
			continue
		}
		if v, ok := s.View(); ok && v.Term <= r.Term {
			s.void = max(s.void, r.Term)
			e.Look(s, causeResigned, now)
			e.hurry(s, causeResigned, now)
		}
	}
}

// Resign gives up a group that this replica leads.
func (e *Elector) Resign(s *seat, now time.Time) {
	if v, ok := s.View(); ok && v.Leads && len(v.Voters) > 1 && v.Term > s.void {
		s.GiveUp(v.Term)
		s.led, s.void = 0, v.Term
		e.Resigns = append(e.Resigns, Resigned{s.id, v.Term})
		e.Look(s, causeResigned, now)
	}
}

// Watch gives up groups that are led here while their disk hangs, or while this node abstains.
func (e *Elector) Watch(now time.Time) {
	for _, s := range e.Seats {
		switch {
		case s.led == 0:
		case s.Hangs(now):
			e.Resign(s, now)
		case e.Abstains:
			if v, _ := s.View(); e.abstainsFrom(v) {
				e.Resign(s, now)
			}
		}
	}
}

// abstainsFrom reports whether this node leaves a group to its sound voters. They must be a majority, because otherwise
// none of them could be elected if the faulty replicas have more entries.
func (e *Elector) abstainsFrom(v View) bool {
	if !e.Abstains {
		return false
	}
	sound := 0
	for _, node := range v.Voters {
		if node != e.self && e.Sound(node) {
			sound++
		}
	}
	return sound >= Majority(len(v.Voters))
}

// yieldFor is how long a demoted node leaves an election to the others. Then it stands too, because they may need its entries.
const yieldFor = 5 * time.Second

// yields reports whether this node is demoted, and the group has a majority of voters that are heard and not demoted.
func (e *Elector) yields(v View) bool {
	mayLead := func(node int32) bool { return e.alive(node) && !slices.Contains(e.Demoted, node) }
	return slices.Contains(e.Demoted, e.self) && v.Reachable(mayLead) >= Majority(len(v.Voters))
}

// Yield gives up the groups that a demoted node leads, unless they need it.
func (e *Elector) Yield(now time.Time) {
	for _, s := range e.Seats {
		if s.led == 0 || s.needed {
			continue
		}
		if v, _ := s.View(); e.yields(v) {
			e.Resign(s, now)
		}
	}
}

// own returns the report about this node's replica.
func (e *Elector) own(s *seat, v View, ok bool, now time.Time) Report {
	r := Report{Group: s.id}
	if !ok {
		return r
	}
	r.Flags, r.Term, r.lastTerm, r.last = ReportHere, v.Term, v.LastTerm, v.Last
	if !e.hasLeader(s, v) {
		r.Flags |= ReportLeaderless
	}
	if v.Leads && v.Term > s.void {
		r.Flags |= reportLeads
	}
	if s.queued || s.race != nil && now.Before(s.until) {
		r.Flags |= reportStands
	}
	if e.mayStand(s, v, now) {
		r.Flags |= reportMayStand
	}
	if e.Opening || slices.Contains(e.Demoted, e.self) {
		r.Flags |= reportOpening
	}
	return r
}

func (e *Elector) mayStand(s *seat, v View, now time.Time) bool {
	if e.yields(v) && (s.race == nil || now.Sub(s.race.began) < yieldFor) {
		return false
	}
	return v.Voter && v.Last > 0 && !e.Retiring && !e.abstainsFrom(v) && !s.Hangs(now)
}

// Survey handles the reports of a peer, and answers them.
func (e *Elector) Survey(from int32, sv Survey, now time.Time) {
	for _, r := range sv.Reports {
		s := e.Seats[r.Group]
		if s == nil {
			if sv.Asks {
				e.Answers[from] = append(e.Answers[from], Report{Group: r.Group})
			}
			continue
		}
		r.at = now
		e.take(s, from, r, now)
		if sv.Asks {
			v, ok := s.View()
			e.Answers[from] = append(e.Answers[from], e.own(s, v, ok, now))
		}
	}
}

// take handles one report.
func (e *Elector) take(s *seat, from int32, r Report, now time.Time) {
	if v, ok := s.View(); ok && v.Leader >= 0 && v.Leader != e.self {
		switch {
		case r.lastTerm > v.Term:
			// There has been a later leader. The one that this replica knows may have left the group, and never say so.
			s.void = max(s.void, v.Term)
		case v.Leader != from:
		case r.Flags.Has(reportLeads) && v.Term == r.Term && s.void >= v.Term:
			s.void = v.Term - 1 // this replica had heard of the new process itself
		case r.Flags.Has(ReportLeaderless) && !r.Flags.Has(reportStands) && v.Term <= r.Term:
			s.void = max(s.void, v.Term) // it has resigned while no node heard the others
		}
	}
	e.Look(s, CauseNoLeader, now)
	if s.race == nil {
		return
	}
	s.race.reports[from] = r
	s.race.top = max(s.race.top, r.Term)
	v, ok := s.View()
	if !ok || s.queued {
		return
	}
	if !s.race.asked.IsZero() {
		e.evaluate(s, v, now)
	} else {
		e.hurry(s, CauseNoLeader, now)
	}
}

// Due continues all races that are due. It returns when the next one is, or zero if there
// is none.
func (e *Elector) Due(now time.Time) time.Time {
	for _, s := range e.races {
		if !s.queued && !now.Before(s.race.next) {
			e.advance(s, now)
		}
	}
	e.standUp(now)
	var next time.Time
	for _, s := range e.races {
		if at := s.race.next; !s.queued && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	if len(e.queue) > 0 {
		if at := now.Add(standingFor / 8); next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}

// advance asks the voters, or decides by their answers.
func (e *Elector) advance(s *seat, now time.Time) {
	e.Look(s, CauseNoLeader, now)
	if s.race == nil {
		return
	}
	v, ok := s.View()
	if !ok {
		return
	}
	r := s.race
	if v.Term != r.term {
		if r.rounds == 0 || v.Term > r.term+1 { // another replica is standing, or has stood
			r.hold = latest(r.hold, now.Add(jitter(r.turn(v)+e.standSlack(v, now))))
			r.others++
		}
		r.term = v.Term
	}
	reachable := v.Reachable(e.alive)
	switch {
	case reachable < Majority(len(v.Voters)):
		r.asked, r.decided = time.Time{}, time.Time{}
		r.waits = false
		r.next = now.Add(surveyBackoff.Max) // or earlier, when one of them is heard
	case reachable > 1 && !r.waits && now.Sub(r.asked) > max(surveyAge, e.patience(v)):
		e.ask(s, v, now)
	default:
		e.evaluate(s, v, now)
	}
}

// patience returns how long this replica waits for voters that do not answer.
func (e *Elector) patience(v View) time.Duration {
	return answerWait*time.Duration(1+min(max(slices.Index(v.Voters, e.self), 0), 2)) + e.answerSlack(v)
}

// ask asks the living voters, and tells them the state of this replica.
func (e *Elector) ask(s *seat, v View, now time.Time) {
	r := s.race
	r.told = e.own(s, v, true, now)
	r.asked, r.next = now, now.Add(answerWait)
	r.waits = true
	r.pause = surveyBackoff.Next(r.pause)
	for _, node := range v.Voters {
		if node != e.self && e.alive(node) {
			e.Asks[node] = append(e.Asks[node], r.told)
		}
	}
}

// standUp makes the replicas stand whose turn it is, but not too many at once.
func (e *Elector) standUp(now time.Time) {
	e.standing = slices.DeleteFunc(e.standing, func(s *seat) bool {
		return s.race == nil || !now.Before(s.until)
	})
	room := maxStanding
	for _, s := range e.standing {
		if now.Sub(s.stood) < standingFor {
			room--
		}
	}
	for len(e.queue) > 0 && room > 0 && len(e.standing) < maxStandingSlow {
		s := e.queue[0]
		e.queue = e.queue[1:]
		if !s.queued {
			continue // it has a leader now, or was removed
		}
		e.Look(s, CauseNoLeader, now)
		if s.race == nil {
			continue
		}
		s.queued = false
		r := s.race
		v, ok := s.View()
		if !ok || v.Term != r.term || !s.Stand(r.top, string(r.cause)) {
			r.next = now.Add(answerWait) // another replica stands, or raft is late
			continue
		}
		e.stood(r.cause)
		slack := e.standSlack(v, now)
		s.stood = now
		s.until = now.Add(standingFor + slack)
		e.standing = append(e.standing, s)
		room--
		pause := wait.Backoff{First: turnPause, Max: standPauseMax}.Pause(r.rounds + r.others + 1)
		r.rounds++
		r.decided, r.retold = time.Time{}, 0
		r.hold = now.Add(jitter(pause) + slack)
		r.next = r.hold
		r.cause = causeTimeout
	}
	if len(e.queue) == 0 {
		e.queue = nil
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
