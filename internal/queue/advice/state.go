package advice

import (
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// stateAfter is how long a problem must last before it is reported as the state.
	stateAfter = 30 * time.Second
	// emptyFor is how long no record must have waited for a consumer before the state is Idle.
	emptyFor = 10 * time.Minute
	// stuckFor is how long no record must have been finished before the state is Stuck. Slow
	// jobs get more time: see stoodStill.
	stuckFor = 5 * time.Minute
	// oldAfter times the drain time is the age at which a record makes the state Old.
	oldAfter = 2
	// The state is Poison if deliveries failed in most of the last failureMinutes, and the failures
	// are at least manyFailures and at least failureShare of all deliveries. Consumers that stop
	// also release records, but not for several minutes.
	failureMinutes, manyFailures, failureShare = 5, 5, 0.1
)

// verdict is a state, and since when it holds.
type verdict struct {
	state State
	since time.Time
}

// judge sets the state of the advice. A problem must last for stateAfter before it is reported, so
// that the state does not flap. The reason always describes the current sample, so that it agrees
// with the numbers.
func (t *Tracker) judge(a *Advice, s *Sample) {
	state, reason := t.assess(a, s)
	if state != t.next.state {
		t.next.since = s.At
	}
	t.next.state = state
	switch {
	case state == Stalled, t.now.state == Stalled: // a stall has a delay of its own
		t.now = t.next
	case state == Mirrored, t.now.state == Mirrored: // it is a recorded fact, and not a measurement
		t.now = t.next
	case state == t.now.state, t.now.state == "", t.now.state == Watching, state == OK, state == Idle, s.At.Sub(t.next.since) >= stateAfter:
		t.now = t.next
	}
	a.State, a.Reason, a.Since = t.now.state, reason, t.now.since
}

// assess returns the state and the reason for the current sample alone, without the delay that
// judge adds.
func (t *Tracker) assess(a *Advice, s *Sample) (State, string) {
	minutes := t.history.last(failureMinutes * slotsOfMinute)
	still := t.stoodStill(s)
	patience, oldAt := stuckFor, oldAfter*s.Drain
	if s.Partitions > 0 { // a record that is not committed may be finished
		patience, oldAt = commitsWithin, max(oldAt, commitsWithin)
	}
	switch {
	case s.AtSource != "":
		return Mirrored, s.AtSource
	case s.Missing != "" && (s.Uncounted || s.At.Sub(t.began) >= stateAfter):
		return Unknown, s.Missing
	case s.Paused && s.Locked+s.prefetched > 0:
		return Paused, fmt.Sprintf("the queue is paused, but consumers still hold %s", units.Plural(s.Locked+s.prefetched, "record"))
	case s.Paused:
		return Paused, fmt.Sprintf("the queue is paused, and %s", waits(s.Ready+s.Retrying))
	case still >= stuckFor && len(s.Stalls) > 0: // users' alerts rely on this state
		return Stuck, describeStall(&s.Stalls[0])
	case len(s.Stalls) > 0:
		return Stalled, describeStall(&s.Stalls[0])
	case s.DeadLetters && s.Consumers == 0 && s.Ready > 0:
		return OK, fmt.Sprintf("the queue holds %s for review", units.Plural(s.Ready, "dead letter"))
	case s.Delays && s.Consumers == 0 && s.Ready > 0:
		return OK, waits(s.Ready) + " to expire into another queue, as in a delay queue"
	case s.Assigned:
		return OK, waits(s.Ready) + " for readers that assign their own partitions"
	case s.Consumers == 0 && s.Ready+s.Locked > 0:
		return Nobody, waits(s.Ready+s.Locked) + ", and there are no consumers"
	case still >= stuckFor && len(a.Failing) > 0 && len(a.Stuck) == 0: // users' alerts rely on this state
		return Stuck, describeFailing(&a.Failing[0])
	case still >= patience:
		return Stuck, t.standing(s, still)
	case s.StuckPartition != "":
		return Poison, s.StuckPartition
	case len(a.Failing) > 0:
		return Poison, describeFailing(&a.Failing[0])
	case tooMany(minutes.failed, minutes.ended) && t.history.failing(failureMinutes) > failureMinutes/2:
		return Poison, fmt.Sprintf("%.0f of the last %.0f deliveries failed", minutes.failed, minutes.ended)
	case s.At.Sub(t.began) < watchFor:
		return Watching, "the group has been measured for less than a minute"
	case t.needed > s.Consumers && s.Ready > 0:
		return Growing, t.tooFew(a, s)
	case t.holds(s):
		return OK, t.standing(s, still)
	case s.Oldest >= oldAt && s.Ready > 0 && s.Delayed+s.Renewed+s.Limited == 0:
		return Old, fmt.Sprintf("the oldest unfinished record is %s old", age(s.Oldest))
	case t.hoarded(s) && s.Busy < s.Consumers:
		return Old, t.slow(s)
	case s.Standing > 0:
		return OK, waits(s.Standing) + " in partitions whose committed offsets have not advanced for several minutes"
	case s.Limited > s.Ready && a.Needed < s.Consumers:
		return Idle, waits(s.Limited) + " for a rate or concurrency limit"
	case s.Limited > s.Ready:
		return OK, waits(s.Limited) + " for a rate or concurrency limit"
	case a.Needed < s.Consumers && s.At.Sub(t.behind) >= emptyFor:
		if s.Blocked+s.Retrying > 0 {
			return Idle, fmt.Sprintf("no record has had to wait for a consumer for %s", age(s.At.Sub(t.behind)))
		}
		return Idle, fmt.Sprintf("no record has had to wait for %s", age(s.At.Sub(t.behind)))
	case s.Blocked > s.Ready+s.Locked:
		return OK, waits(s.Blocked) + " for earlier records with the same key, or for an open transaction"
	case s.Ready > 0 && (t.overdue() && t.work >= soon.Seconds() || t.hoarded(s) || float64(s.Ready)*t.pace > float64(s.Consumers)*soon.Seconds()):
		return OK, t.slow(s)
	case a.Needed > s.Consumers && s.Consumers > 0:
		return OK, t.stillMore(a, s)
	case s.Ready+s.Locked == 0 && s.Retrying > 0:
		return OK, comes(a.Arriving) + ", and " + waits(s.Retrying) + " for a retry"
	case s.Ready == 0 && s.Partitions > 0 && s.Uncommitted > 0:
		return OK, fmt.Sprintf("%s, and the lag of %s may be too low, because the group has committed no offset there",
			comes(a.Arriving), units.Plural(int64(s.Uncommitted), "partition"))
	case s.Ready+s.Locked == 0 && a.Arriving == 0:
		return OK, "no records are arriving or waiting"
	case s.AutoAck > 0: // nothing shows whether they keep up
		return OK, comes(a.Arriving)
	case s.Ready+s.Locked == 0 && s.Consumers == 0:
		return OK, comes(a.Arriving) + ", and no records are waiting"
	}
	return OK, fmt.Sprintf("%s, and processing keeps up", comes(a.Arriving))
}

func describeStall(s *queuewire.Stall) string {
	return fmt.Sprintf("queue %s is stalled: %s", s.Topic, s)
}

// standing describes consumers that finish nothing.
func (t *Tracker) standing(s *Sample, still time.Duration) string {
	if s.Partitions > 0 {
		return fmt.Sprintf("%s, and the committed offsets have not advanced for %s", waits(s.Ready), age(still))
	}
	text := fmt.Sprintf("%s, and no record has finished for %s", waits(s.Ready+s.Locked), age(still))
	if t.finished.work > 0 {
		text += ", although a record used to take " + age(max(seconds(t.finished.work), time.Second))
	}
	if t.finished.work > 0 && t.finished.work < 1 {
		text += " or less"
	}
	return text
}

// stillMore says why the advice is above the consumers although nothing waits for them.
func (t *Tracker) stillMore(a *Advice, s *Sample) string {
	if t.pace > 0 && a.Arriving*t.pace*headroom > float64(s.Consumers) {
		return fmt.Sprintf("%s, and %s can process %s", comes(a.Arriving), consumers(s.Consumers), often(float64(s.Consumers)/t.pace))
	}
	return "there is no backlog now, but that many consumers were needed recently"
}

// slow describes a backlog behind slow records.
func (t *Tracker) slow(s *Sample) string {
	if t.overdue() && t.work >= 1 {
		return fmt.Sprintf("%s, and the records in progress have taken %s so far", waits(s.Ready), age(seconds(t.work)))
	}
	return fmt.Sprintf("%s, and a consumer can process %s", waits(s.Ready), often(1/t.pace))
}

// tooFew says why there are too few consumers.
func (t *Tracker) tooFew(a *Advice, s *Sample) string {
	if t.overdue() && t.work >= soon.Seconds() {
		return t.slow(s)
	}
	can := float64(s.Consumers) / t.pace
	if a.Arriving >= can {
		return fmt.Sprintf("%s, and %s can process %s", comes(a.Arriving), consumers(s.Consumers), often(can))
	}
	left := seconds(float64(s.Ready+s.Blocked) / (can - a.Arriving))
	if left > s.Drain {
		return fmt.Sprintf("%s, which will take %s another %s to process", waits(s.Ready+s.Blocked), consumers(s.Consumers), age(left))
	}
	return fmt.Sprintf("%s, which leaves %s with little spare capacity", comes(a.Arriving), consumers(s.Consumers))
}

// limit caps the advice for a consumer group at its number of partitions, and explains that in
// a.Limit.
func (t *Tracker) limit(a *Advice, s *Sample) {
	switch {
	case s.Partitions == 0:
	case t.needed > s.Partitions && t.pace > 0:
		a.Limit = fmt.Sprintf("The load needs %s, but the group reads only %s: add partitions", consumers(t.needed), partitions(s.Partitions))
	case s.Consumers > s.Partitions:
		a.Limit = fmt.Sprintf("The group has %s for %s, which leaves %d idle", consumers(s.Consumers), partitions(s.Partitions), s.Consumers-s.Partitions)
	}
	if s.Partitions > 0 {
		a.Needed = min(a.Needed, s.Partitions)
	}
}

// sentence returns the advice as text. now is the result of assess, and assigned is as in Sample.
func sentence(a *Advice, now State, assigned bool) string {
	var lead string
	switch {
	case now == Mirrored:
		lead = "Do not add consumers in this cluster yet"
	case now == Unknown, now == Watching:
		return "There is no advice yet: " + strings.TrimSuffix(a.Reason, ".") + "." // Kafka's errors end with a full stop
	case now == Paused && a.Needed > 0:
		lead = "Keep " + consumers(a.Needed)
	case now == Paused:
		return "The number of consumers does not matter now: " + a.Reason + "."
	case len(a.Stalls) > 0:
		return "More consumers would not help: " + a.Reason + "."
	case now == Stuck:
		return "Check whether the consumers hang before you start more: " + a.Reason + "."
	case now == Poison:
		return "Find out why records are failing before you start more consumers: " + a.Reason + "."
	case assigned:
		return "There is no advice, because the number of readers is not known: " + a.Reason + "."
	case a.Consumers == 0 && now == Nobody:
		lead = "Start " + consumers(a.Needed)
	case a.Consumers == 0:
		return "No consumer is needed at the moment: " + a.Reason + "."
	case a.Needed > a.Consumers:
		lead = fmt.Sprintf("Run %s instead of %d", consumers(a.Needed), a.Consumers)
	case now == Growing:
		lead = "More consumers would not help"
	case a.Needed < a.Consumers:
		lead = fmt.Sprintf("Scale down from %d to %s", a.Consumers, consumers(a.Needed))
	default:
		lead = "Keep " + consumers(a.Needed)
	}
	text := lead + ": " + a.Reason
	if a.Limit != "" {
		text += ". " + a.Limit
	}
	return text + "."
}

func consumers(n int) string  { return units.Plural(int64(n), "consumer") }
func partitions(n int) string { return units.Plural(int64(n), "partition") }

func waits(n int64) string {
	switch n {
	case 0:
		return "no records are waiting"
	case 1:
		return "1 record is waiting"
	}
	return units.Plural(n, "record") + " are waiting"
}

func comes(rate float64) string {
	if rate == 0 {
		return "no records are arriving"
	}
	return "the arrival rate is " + often(rate)
}

// often formats a rate per second, in a unit that suits its size.
func often(rate float64) string {
	unit := "a second"
	switch {
	case rate >= 1:
	case rate*60 >= 1:
		rate, unit = rate*60, "a minute"
	default:
		rate, unit = rate*3600, "an hour"
	}
	if tenths := int64(rate*10 + 0.5); tenths < 100 && tenths%10 != 0 {
		return fmt.Sprintf("%d.%d records %s", tenths/10, tenths%10, unit)
	}
	return units.Plural(int64(rate+0.5), "record") + " " + unit
}

func seconds(s float64) time.Duration {
	return time.Duration(min(s, 1e9) * float64(time.Second))
}

// age formats a duration with one or two units.
func age(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < day:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
}
