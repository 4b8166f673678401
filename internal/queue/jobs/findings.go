package jobs

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

// A Finding is something that keeps a queue or a group from doing its work. The interface that shows it adds the remedy
// for its kind: a command, or a button.
type Finding struct {
	Kind Kind
	// What describes the problem. A message from a broker is kept whole, including any advice in it.
	What string
	// Grave is true if jobs are failing, or cannot be delivered although workers want them.
	Grave bool
	// Told is a remedy supplied by the adviser.
	Told string
}

// Kind names a finding in a word or two.
type Kind string

// The kinds.
const (
	WithoutTopic Kind = "without a topic"
	// Unavailable means that a partition does not respond.
	Unavailable Kind = "unavailable"
	// Warning is a warning from a partition's leader.
	Warning      Kind = "warning"
	StillReading Kind = "still counting"

	Stalled   Kind = "stalled"
	NoMemory  Kind = "waiting for memory"
	Paused    Kind = "paused"
	OnMirror  Kind = "mirror"
	NotPushed Kind = "push waits"
	// CutOff means that jobs wait for the push timeout, because their requests were cut off. Other jobs continue.
	CutOff    Kind = "requests cut off"
	NoWorkers Kind = "no workers"
	// UnheardNodes means that some nodes, which may have workers, do not respond.
	UnheardNodes Kind = "nodes not responding"
	LockLimit    Kind = "lock limit"
	// Limited means that jobs wait for a rate or concurrency limit.
	Limited     Kind = "limited"
	Transaction Kind = "open transaction"
	KeyOrder    Kind = "order by key"

	// Retrying means that several jobs wait for a retry. Unlike Failing, it needs no history, so it survives a restart.
	Retrying Kind = "retrying"

	DeadJobs Kind = "dead jobs"
	// JobsDying means that a job has died recently, whether or not its dead letter still exists.
	JobsDying Kind = "jobs dying"
	// HoldsDead means that the queue's ready jobs are the dead letters of other queues.
	HoldsDead        Kind = "holds dead jobs"
	DeadUnread       Kind = "dead letters not read"
	Dying            Kind = "dead letters wait"
	NoDeadTopic      Kind = "no dead letters"
	DeadTopicMissing Kind = "dead-letter topic missing"
	DeadQueueMissing Kind = "dead-letter queue missing"
	DeadNotKept      Kind = "dead letters not kept"

	JoinedEarly Kind = "joined before creation"
	NotKept     Kind = "jobs not kept"
	KeptOnDisk  Kind = "finished jobs kept"
	BackoffCut  Kind = "backoff capped"

	// These come from the advice for a group. A queue can also be Stuck or Failing by itself.
	Stuck         Kind = "stuck"
	Failing       Kind = "failing"
	FallingBehind Kind = "falling behind"
	OldRecords    Kind = "old records"
	NoConsumers   Kind = "no consumers"
	Overtaken     Kind = "records deleted"
	NoCommits     Kind = "no commits"
)

// Label returns the words for a badge.
func (f Finding) Label() string {
	if f.Kind == HoldsDead {
		return string(DeadJobs)
	}
	return string(f.Kind)
}

const onMirror = "its topic is a mirror, so it delivers nothing until the topic is promoted"

var withoutTopic = Finding{Kind: WithoutTopic, What: "its topic was deleted"}

// CompareFindings sorts grave findings first. Jobs waiting for workers rank above dead jobs, because a backlog keeps
// growing, whereas an occasional dead job is normal.
func CompareFindings(x, y Finding) int { return cmp.Compare(x.rank(), y.rank()) }

func (f Finding) rank() int {
	switch {
	case f.Kind == NoWorkers:
		return 1
	case f.Kind == FallingBehind, f.Kind == OldRecords, f.Kind == LockLimit:
		return 2
	case f.Kind == DeadJobs, f.Kind == HoldsDead, f.Kind == JobsDying:
		return 3
	case f.Grave:
		return 0
	}
	return 4
}

// groupKinds has the states of the advice that are findings.
var groupKinds = map[advice.State]Kind{advice.Stuck: Stuck, advice.Poison: Failing, advice.Growing: FallingBehind, advice.Old: OldRecords, advice.Nobody: NoConsumers}

// GroupFinding returns what the advice says is wrong with a group. a may be nil. Being stalled, stuck or failing
// is a finding of each queue of a share group instead.
func GroupFinding(a *advice.Advice) (f Finding, ok bool) {
	switch {
	case a == nil, a.State == advice.Mirrored:
		return f, false
	case a.Deleted > 0 && a.State != advice.Stuck && a.State != advice.Poison: // the lag falls with the deletion, so the state may be fine
		return Finding{Kind: Overtaken, What: "retention has deleted " + units.Plural(a.Deleted, "unread record"), Told: "start or speed up its consumers, or raise the topic's retention"}, true
	case a.NeverCommitted > 0 && groupKinds[a.State] == "":
		return Finding{
			Kind: NoCommits, What: "records have arrived, but its members have committed no offset in " + units.Plural(int64(a.NeverCommitted), "partition"),
			Told: "unless the consumers are meant to commit rarely or never, check whether they hang",
		}, true
	case groupKinds[a.State] == "", len(a.Stalls)+len(a.Stuck) > 0, (a.State == advice.Stuck || a.State == advice.Poison) && a.Type == "share":
		return f, false
	case a.State == advice.Nobody && a.Unconfirmed > 0 && a.Unconfirmed >= a.Waiting:
		return f, false // its consumers may be meant to skip old records
	case a.State == advice.Growing && (a.Processed > a.Arriving || a.Needed <= a.Consumers && a.Limit == ""):
		return f, false // it is catching up, or has just got the consumers that it needs
	}
	f = Finding{Kind: groupKinds[a.State], What: a.Reason, Grave: a.State == advice.Stuck || a.State == advice.Poison}
	if f.Kind == Stuck {
		f.Told = "unless the consumers commit that rarely, check whether they hang or wait for an open transaction, which fanfold group describe shows"
	}
	if f.Kind == FallingBehind {
		f.Told = cmp.Or(a.Limit, fmt.Sprintf("run %s instead of %d", units.Plural(int64(a.Needed), "consumer"), a.Consumers))
	}
	return f, true
}

// GroupRemedy returns what to do about a result of GroupFinding.
func (f Finding) GroupRemedy() string {
	switch f.Kind {
	case Stuck:
		return cmp.Or(f.Told, "check whether the consumers hang before you start more")
	case Failing:
		return "find out why the records fail before you start more consumers"
	case OldRecords:
		return "look at the oldest records"
	case NoConsumers:
		return "this is normal between the runs of a periodic job; otherwise start a consumer"
	}
	return f.Told
}

func (s *QueueState) add(kind Kind, format string, args ...any) {
	s.Findings = append(s.Findings, Finding{Kind: kind, What: fmt.Sprintf(format, args...)})
}

// collectFindings adds a Finding for everything that holds up the queue's jobs.
func (s *QueueState) collectFindings(now time.Time) {
	if s.Paused {
		s.add(Paused, "it is paused, and delivers nothing")
	}
	if s.Mirror {
		s.add(OnMirror, onMirror)
		return // nothing else is in the way yet
	}
	s.Findings = append(s.Findings, s.stallFindings(now)...)
	s.Findings = append(s.Findings, s.workFindings()...)
	s.examineWorkers(now)
	s.Findings = append(s.Findings, s.cutOffFindings()...)
	s.examineJoining()
	s.examineWaiting()
	s.examineDeadLetters()
	for _, p := range s.Partitions {
		if p.Spared > 0 {
			s.add(KeptOnDisk, "partition %d: about %s of finished jobs stay on disk behind unfinished jobs, starting with the job at offset %d", p.Partition, units.FormatBytes(p.Spared), p.Start)
		}
	}
	if s.AllConfigs.Find(setting.Spare) != nil && s.AllConfigs.Value(setting.Spare) != "true" {
		s.add(NotKept, "the retention or compaction of the topic can remove jobs before they are processed")
	}
	if first, most := s.AllConfigs.Number(setting.Backoff), s.AllConfigs.Number(setting.MaxBackoff); first > most {
		s.add(BackoffCut, "its backoff of %s is capped at %s by %s", units.FormatMillis(first), units.FormatMillis(most), setting.MaxBackoff)
	}
}

// stallFindings reports a stall, and idle workers that wait for memory. The latter are reported at once.
func (s *QueueState) stallFindings(now time.Time) (found []Finding) {
	if stall := s.Stall; stall != nil {
		what := fmt.Sprintf("it has been stalled for %s: %s", units.FormatAge(max(0, now.Sub(stall.Since).Milliseconds())), stall)
		found = append(found, Finding{Kind: Stalled, What: what, Grave: true, Told: stall.Remedy})
	}
	if s.memoryWaits > 0 && (s.Stall == nil || s.Stall.Cause != queuewire.MemoryCause) {
		found = append(found, Finding{Kind: NoMemory, What: queuewire.MemoryCause + ", so they get no jobs", Told: queuewire.MemoryRemedy})
	}
	return found
}

// manyRetrying is the number of retrying jobs from which a queue is not listed as ok.
const manyRetrying = 5

// workFindings reports workers that finish no jobs, or fail many of them.
func (s *QueueState) workFindings() (found []Finding) {
	if s.Failing != nil {
		found = append(found, Finding{Kind: Failing, What: "it is failing: " + s.Failing.Reason, Grave: true, Told: s.Failing.Remedy})
	} else if n := count(s.Retrying); n >= manyRetrying {
		found = append(found, Finding{Kind: Retrying, What: units.Plural(n, "job") + " are waiting for a retry"})
	}
	if s.Stuck != nil {
		found = append(found, Finding{Kind: Stuck, What: "it is stuck: " + s.Stuck.Reason, Grave: true, Told: s.Stuck.Remedy})
	}
	return found
}

// jobsDying is for a queue without visible dead letters. They may have been routed elsewhere, consumed or dropped.
var jobsDying = Finding{Kind: JobsDying, Grave: true, What: fmt.Sprintf("jobs have died in the last %.0f minutes", queuewire.DyingFor.Minutes())}

func (s *QueueState) examineWorkers(now time.Time) {
	switch {
	case s.pushWaits():
		s.add(NotPushed, "%s", s.Push.Problem)
	case s.Push != nil && s.Push.Idle && count(s.Locked) > count(s.CutOff):
		s.add(NotPushed, "%s locked by earlier requests, for example from before a restart; if those requests were cut off, their slots are free within about %s",
			units.Plural(count(s.Locked)-count(s.CutOff), "job"), share.CutOffAfter)
	case len(s.Unheard) > 0:
		s.add(UnheardNodes, "there may be more workers on nodes that are not responding (%s)", units.FormatNumbers(s.Unheard))
	case s.waitsForWorkers():
		oldest := ""
		if s.Oldest != nil && count(s.Delayed) == 0 {
			oldest = ". The oldest job has waited for " + units.FormatAge(now.UnixMilli()-*s.Oldest)
		}
		expires := s.AllConfigs.Number(setting.TTL) > 0 || s.AllConfigs.Value(setting.TTLHeaders) == "true"
		if expires && s.AllConfigs.Value(setting.DeadLetters) != "" && s.AllConfigs.OwnDeadTopic() == "" && s.AllConfigs.Value(setting.OnExpiry) != "drop" {
			oldest += ". That is normal if it is a delay queue, whose jobs expire into another queue"
		}
		s.add(NoWorkers, "%s ready, and there are no workers%s", units.Plural(*s.Ready, "job"), oldest)
	}
}

// cutOffFindings reports the jobs that wait because their push requests were cut off.
func (s *QueueState) cutOffFindings() []Finding {
	if count(s.CutOff) == 0 {
		return nil
	}
	timeout := "the push timeout"
	if s.Push != nil {
		timeout += " of " + units.FormatMillis(s.Push.TimeoutMillis)
	}
	what := fmt.Sprintf("the requests for %s were cut off, for example by a restart. Handlers may still be running, so each such job waits for %s",
		units.Plural(*s.CutOff, "job"), timeout)
	return []Finding{{Kind: CutOff, What: what}}
}

func (s *QueueState) pushWaits() bool { return s.Push != nil && s.Push.Problem != "" }

// waitsForWorkers reports whether jobs could be delivered, and the queue is known to have no worker.
func (s *QueueState) waitsForWorkers() bool {
	if s.Push != nil || count(s.Ready) <= count(s.Limited) || count(s.Locked) > 0 {
		return false
	}
	if s.WorkerCount == nil { // these brokers do not report workers
		return s.State == "Empty"
	}
	return s.NumWorkers+len(s.Unheard) == 0
}

// examineJoining adds a finding about lost jobs if the share group was created by a joining worker instead of as a
// queue. It recognizes such a group by two configs that creating a queue always sets.
func (s *QueueState) examineJoining() {
	joined := s.AllConfigs.Value(setting.Spare) == "false" && s.AllConfigs.Value(setting.InvalidDelays) != "reject"
	begun := slices.ContainsFunc(s.Partitions, func(p QueuePartition) bool { return p.Start > 0 })
	if lost := setting.LostBeforeCreation(s.AllConfigs.Value, s.Key().Args()); joined && begun && lost != "" {
		s.add(JoinedEarly, "%s", lost) // creating the queue reports the same note
	}
}

// examineWaiting says why jobs are not delivered although there may be idle workers.
func (s *QueueState) examineWaiting() {
	if full := s.atLockLimit(); len(full) > 0 {
		s.add(LockLimit, "partition %s: workers have reached the limit of %s, so no more are delivered", units.FormatNumbers(full), units.Plural(s.AllConfigs.Number(setting.MaxLocks), "locked job"))
	}
	if s.inTransaction > 0 {
		s.add(Transaction, "an open transaction blocks %s", units.Plural(s.inTransaction, "job"))
	}
	if byKey := count(s.Blocked) - s.inTransaction; byKey > 0 && setting.OrdersByKey(s.AllConfigs.Value) {
		s.add(KeyOrder, "earlier jobs with the same key block %s, which more workers would not speed up", units.Plural(byKey, "job"))
	}
	if count(s.Limited) > 0 {
		s.add(Limited, "its limits (%s) hold back %s, which more workers would not speed up", s.limits(), units.Plural(*s.Limited, "ready job"))
	}
	if count(s.Unread) > 0 {
		s.add(StillReading, "the brokers are still reading %s; unread records count as ready, although some may be delayed or blocked", units.Plural(*s.Unread, "record"))
	}
	for _, p := range s.Partitions {
		if p.Note != "" {
			s.add(Unavailable, "%s", p.NotCounted())
		}
		if p.Warning != "" {
			s.add(Warning, "partition %d: %s", p.Partition, p.Warning)
		}
	}
}

// NotCounted explains the Note of a partition.
func (p QueuePartition) NotCounted() string {
	return fmt.Sprintf("the jobs of partition %d are not counted: %s", p.Partition, p.Note)
}

// limits names the limits of rate and concurrency that are set.
func (s *QueueState) limits() string {
	var set []string
	for _, name := range []string{setting.Rate, setting.Concurrency, setting.KeyRate, setting.KeyConcurrency} {
		if value := s.AllConfigs.Value(name); value != "" && value != "0" && value != setting.Of(name).Off {
			set = append(set, "--"+setting.Of(name).Flag+" "+value)
		}
	}
	return strings.Join(set, ", ")
}

func (s *QueueState) examineDeadLetters() {
	switch {
	case s.deadMissing && s.AllConfigs.OwnDeadTopic() == "":
		s.add(DeadQueueMissing, "its dead-letter queue %s does not exist, and dead jobs wait for it", s.DeadTopic)
	case s.deadMissing:
		s.add(DeadTopicMissing, "its dead-letter topic %s does not exist, and dead jobs wait for it", s.DeadTopic)
	case count(s.Dying) > 0:
		s.add(Dying, "%s waiting to be moved to the dead-letter queue", units.Plural(*s.Dying, "dead job"))
	}
	if s.deadUnheld && !s.deadMissing && s.AllConfigs.OwnDeadTopic() != "" && s.AllConfigs.Value(setting.Spare) == "true" {
		s.add(DeadNotKept, "queue %s, which protects its dead letters from retention, does not exist", s.DeadTopic)
	}
	if count(s.Dead) > 0 {
		s.add(DeadJobs, "there are dead letters")
	} else if s.died {
		s.Findings = append(s.Findings, jobsDying)
	}
	if s.deadUnread > 0 {
		s.add(DeadUnread, "%s in %s could not be checked (too many, or unreadable), so the count may include dead letters of other queues", units.Plural(s.deadUnread, "dead letter"), s.DeadTopic)
	}
	if s.AllConfigs.Value(setting.DeadLetters) == "" && s.ConfigsDenied == nil {
		s.add(NoDeadTopic, "it has no dead-letter topic: jobs that are rejected or run out of attempts are dropped")
	}
}

// atLockLimit returns the partitions in which jobs are ready and no more may be locked.
func (s *QueueState) atLockLimit() (partitions []int32) {
	most := s.AllConfigs.Number(setting.MaxLocks)
	for _, p := range s.Partitions {
		if most > 0 && count(p.Locked) >= most && count(p.Ready) > 0 {
			partitions = append(partitions, p.Partition)
		}
	}
	return partitions
}

// Status is a queue's state in a few words.
func (s *QueueState) Status() string {
	var parts []string
	for _, f := range slices.Concat(s.stallFindings(time.Time{}), s.workFindings()) { // a label has no age
		parts = append(parts, f.Label())
	}
	if s.NoTopic {
		parts = append(parts, string(WithoutTopic))
	}
	if s.pushWaits() {
		parts = append(parts, string(NotPushed))
	}
	if count(s.CutOff) > 0 {
		parts = append(parts, string(CutOff))
	}
	if s.Paused {
		parts = append(parts, "paused")
	}
	if s.OfDead {
		parts = append(parts, "dead letters")
	} else if s.Mirror {
		parts = append(parts, string(OnMirror))
	} else if s.waitsForWorkers() {
		parts = append(parts, "no workers")
	}
	if s.died {
		parts = append(parts, string(JobsDying))
	} else if count(s.Dead) > 0 {
		parts = append(parts, string(DeadJobs))
	}
	if s.Dying != nil && *s.Dying > 0 {
		parts = append(parts, "dead letters wait")
	}
	if len(s.atLockLimit()) > 0 {
		parts = append(parts, "lock limit reached")
	}
	if count(s.Blocked) > 0 && count(s.Ready)+count(s.Locked) == 0 {
		parts = append(parts, "blocked")
	}
	if count(s.Limited) > 0 {
		parts = append(parts, "limited")
	}
	if count(s.Unread) > 0 {
		parts = append(parts, "still counting")
	}
	if slices.ContainsFunc(s.Partitions, func(p QueuePartition) bool { return p.Warning != "" }) {
		parts = append(parts, "warning")
	}
	for _, p := range s.Partitions {
		if p.Note != "" {
			parts = append(parts, p.Note)
			break
		}
	}
	if len(parts) == 0 {
		return "ok"
	}
	return strings.Join(parts, ", ")
}
