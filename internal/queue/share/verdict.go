package share

import "github.com/fanfold/fanfold/internal/formats/queuewire"

// Verdict is what a worker does with a record that it has. Every protocol is translated into a Verdict once, and that
// value selects the row of the table in outcomes.go.
//
// The numbers up to 21 are sent between nodes, and 0 to 4 are also Kafka's acknowledgement types.
// Package lease uses 14 and 15 for requests without jobs.
type Verdict int8

// The verdicts that end a delivery.
const (
	Gap     Verdict = 0 // there is no record at this offset
	Ack     Verdict = 1 // the job is done
	Release Verdict = 2 // it has failed, and is retried
	Reject  Verdict = 3 // it cannot be done, and becomes a dead letter
	Return  Verdict = 5 // the work has not begun, so the delivery does not count

	// Snooze redelivers the record after Options.Delay, and the delivery does not count.
	Snooze Verdict = 7
	// Postpone is a Snooze after which the record has its old position in the queue.
	Postpone Verdict = 13
	// Excuse is a Snooze that does not count even after Config.MaxRunning. Only the broker's own pusher uses it, for a
	// timeout that may be an outage. Release 0.5 takes it for a Return, which does not count either.
	Excuse Verdict = 20
	// Skip and SkipInPlace are Snooze and Postpone for a job that has not run, so they leave no entry in its history.
	Skip        Verdict = 22
	SkipInPlace Verdict = 23

	// These are for a worker that stops in an orderly way. The delivery counts only towards MaxInterruptions.
	Interrupt Verdict = 10 // the job has probably run, so it waits as after a failure
	HandBack  Verdict = 11 // it is ready at once, and keeps its position

	// These count as an attempt like Release, as AMQP requires, but appear differently in the history. Release 0.5
	// does not know them.
	WorkerLeft Verdict = 18 // the worker closed in an orderly way
	WorkerLost Verdict = 19

	// AckIn is an Ack that takes effect when Options.Transaction commits.
	AckIn Verdict = 24
)

// The verdicts that extend the lock, so that the worker keeps the record.
const (
	Extend Verdict = 4
	// ExtendStarted also reports the start of the work on a gateway's job, or on a suspect of a crash (isolation.go).
	// The running time of such a job counts from the first report.
	ExtendStarted Verdict = 8
	// ExtendAlone is like ExtendStarted, and confirms that the worker runs no other job until this job ends or the
	// worker sends ExtendNotAlone. Release 0.5 does not know it.
	ExtendAlone Verdict = 17
	// ExtendNotAlone withdraws ExtendAlone for the rest of the delivery. Release 0.6 does not know it.
	ExtendNotAlone Verdict = 21
	// ExtendInShutdown makes the loss of the worker an interruption. Release 0.5 does not know it.
	ExtendInShutdown Verdict = 16
	// Abandon is the last ExtendInShutdown: the job may still run, but the worker will not respond again.
	Abandon Verdict = 12
)

// Unknown stands for an acknowledgement type that does not exist. Acknowledge refuses it.
const Unknown Verdict = -1

// The partition produces these verdicts itself. Workers cannot send them.
const (
	timedOut     Verdict = 25 + iota // it has exceeded Config.MaxRunning
	cancelled                        // an operator has cancelled the record
	forgivenLoss                     // WorkerLost, but another record may have caused the loss (Partition.forgives)
)

// isKnown reports whether a worker may send the verdict.
func (v Verdict) isKnown() bool { return v >= 0 && v < timedOut && rules[v] != rule{} }

// rule returns the verdict's row of the table. An unknown verdict has the zero row.
func (v Verdict) rule() *rule {
	if v < 0 || int(v) >= len(rules) {
		return new(rule)
	}
	return &rules[v]
}

// Extends reports whether the worker keeps the record.
func (v Verdict) Extends() bool { return v.rule().fate == kept }

// Releases reports whether the record goes back to the queue, other than by a snooze.
func (v Verdict) Releases() bool { return v.rule().fate == retried && !v.snoozes() }

func (v Verdict) snoozes() bool { return v.rule().outcome == queuewire.OutcomeSnoozed }

// starts reports whether the verdict says that the work has begun.
func (v Verdict) starts() bool { return v == ExtendStarted || v == ExtendAlone || v == ExtendNotAlone }

// shutsDown reports whether the verdict announces the worker's shutdown.
func (v Verdict) shutsDown() bool { return v == ExtendInShutdown || v == Abandon }
