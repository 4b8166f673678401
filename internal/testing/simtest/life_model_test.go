//go:build ci

package simtest

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// The model of the queues that have one topic and one group, one after the other. It knows only what clients
// were told. One setting, the time to live, stands for all: each call that sets it has a value of its own.

type lifeVerb string

const (
	verbPut            lifeVerb = "create or change"
	verbDeclare        lifeVerb = "declare" // leaves a queue that exists as it is
	verbChange         lifeVerb = "change"
	verbDelete         lifeVerb = "delete"
	verbDescribe       lifeVerb = "describe"
	verbConfigureGroup lifeVerb = "configure group"
	verbDeleteGroup    lifeVerb = "delete group"
	verbDeleteTopic    lifeVerb = "delete topic"
	verbSend           lifeVerb = "send to queue"
	verbProduce        lifeVerb = "send to topic"
	verbWork           lifeVerb = "a worker comes"
	verbJoin           lifeVerb = "a member comes"
	verbAcknowledge    lifeVerb = "acknowledge"
	verbTakeAgain      lifeVerb = "take again"
	verbDrained        lifeVerb = "no job is left"
)

type lifeAnswer string

const (
	saidOK      lifeAnswer = "ok"
	saidCreated lifeAnswer = "created"
	saidExisted lifeAnswer = "existed"
	saidMissing lifeAnswer = "missing"
	saidNoTopic lifeAnswer = "without topic"
	saidRefused lifeAnswer = "refused" // nothing was done
	saidNothing lifeAnswer = "unknown" // it may take effect at any later time
)

// lifeCall is a call with its answer.
type lifeCall struct {
	verb       lifeVerb
	answer     lifeAnswer
	start, end time.Duration
	note       string // for people

	ttl        int    // in seconds; 0: none
	id         uint64 // of the queue; 0: not named
	job        string
	autoDelete bool
	ifEmpty    bool
	topicStays []bool // what a deletion may do
	missingOK  bool   // the protocol confirms the deletion of a queue that does not exist
	optional   bool   // it may have had no effect
	neverTaken bool   // no worker has ever got the job
	repeat     uint8  // the bit that an acknowledgement shares with a later delivery of its job
}

func (c lifeCall) String() string {
	text := fmt.Sprintf("%10.6f to %10.6f %s: %s (%s)", c.start.Seconds(), c.end.Seconds(), c.verb, c.answer, c.note)
	for _, detail := range []struct {
		shown bool
		text  string
	}{
		{c.ttl != 0, fmt.Sprint("ttl ", c.ttl)}, {c.id != 0, fmt.Sprint("id ", c.id)}, {c.job != "", c.job}, {c.neverTaken, "never taken"},
		{c.autoDelete, "auto-delete"}, {c.ifEmpty, "if empty"}, {c.topicStays != nil, fmt.Sprint("topic stays ", c.topicStays)},
	} {
		if detail.shown {
			text += ", " + detail.text
		}
	}
	return text
}

// modelQueue is all that goes with a queue.
type modelQueue struct {
	exists       bool
	id           uint64 // 0: not seen yet
	ttl          int
	autoDelete   bool
	adopted      bool // a member has made it, so it begins with that member's first fetch
	gotJob       bool
	owesJob      bool // it has got one that no worker will ever get
	acknowledged uint8
}

type lifeState struct {
	modelQueue
	topic    bool
	groupTTL int // a new queue may get what was set for its group in advance
	// A request may be delayed for long, so these never end.
	hadWorker, hadMember bool
}

func (s lifeState) works() bool { return s.exists && s.topic }

func (s lifeState) onlyIf(possible bool) []lifeState {
	if !possible {
		return nil
	}
	return []lifeState{s}
}

func (s lifeState) with(q modelQueue) []lifeState {
	s.modelQueue, s.exists = q, true
	preset := s
	preset.ttl = cmp.Or(q.ttl, s.groupTTL)
	return []lifeState{s, preset}
}

func (s lifeState) without(topicStays ...bool) (next []lifeState) {
	for _, stays := range topicStays {
		gone := s
		gone.modelQueue, gone.topic = modelQueue{}, s.topic && stays
		next = append(next, gone)
	}
	return next
}

// drift returns what a state may become without a call.
func (s lifeState) drift() []lifeState {
	all := []lifeState{s}
	if s.autoDelete && s.hadWorker {
		all = append(all, s.without(true, false)...)
	}
	for _, one := range all {
		if !one.exists && one.hadMember {
			all = append(all, one.with(modelQueue{adopted: true})...)
		}
	}
	return all
}

// step returns the states after a call. There are none if the answer is wrong in this state.
func (s lifeState) step(c *lifeCall) []lifeState {
	if c.answer == saidMissing {
		return s.onlyIf(!s.exists || !s.topic && c.verb != verbDescribe || c.id != 0 && c.id != s.id)
	}
	sameID := c.id == 0 || s.id == 0 || c.id == s.id
	possible := true
	switch c.verb {
	case verbPut, verbDeclare:
		return s.create(c)
	case verbDelete:
		if s.exists && sameID && (!c.ifEmpty || !s.gotJob || s.hadWorker) { // jobs that workers have do not count
			return append(s.without(c.topicStays...), s.onlyIf(c.missingOK && !s.topic)...)
		}
		possible = c.missingOK && !s.exists
	case verbChange:
		possible, s.ttl = s.exists, c.ttl
	case verbDescribe:
		possible, s.id = s.exists && sameID && s.ttl == c.ttl && s.topic == (c.answer == saidOK), c.id
	case verbConfigureGroup:
		s.groupTTL = c.ttl
		if s.exists {
			s.ttl = c.ttl
		}
	case verbDeleteGroup:
		return s.without(true)
	case verbDeleteTopic:
		s.topic, s.gotJob, s.owesJob = false, false, false
	case verbSend, verbProduce:
		possible = s.topic && (s.exists || c.verb == verbProduce)
		if s.exists && !s.adopted {
			s.gotJob, s.owesJob = true, s.owesJob || c.neverTaken
		}
	case verbWork:
		s.hadWorker = true
	case verbJoin:
		s.hadWorker, s.hadMember = true, true
	case verbAcknowledge:
		if s.exists {
			s.acknowledged |= c.repeat
		}
	case verbTakeAgain:
		possible = s.acknowledged&c.repeat == 0
	case verbDrained:
		possible = !s.owesJob
	}
	return s.onlyIf(possible)
}

func (s lifeState) create(c *lifeCall) []lifeState {
	switch {
	case s.works() && c.verb == verbPut:
		s.ttl = cmp.Or(c.ttl, s.ttl)
		return s.onlyIf(c.answer != saidCreated)
	case s.works():
		return s.onlyIf(c.answer != saidCreated)
	case c.answer == saidExisted:
		return nil
	}
	s.topic = true
	return s.with(modelQueue{ttl: c.ttl, autoDelete: c.autoDelete})
}

var lifeModel = porcupine.NondeterministicModel{
	Init: func() []any { return []any{lifeState{}} },
	Step: func(state, input, _ any) (next []any) {
		c := input.(*lifeCall)
		for _, before := range state.(lifeState).drift() {
			for _, after := range before.step(c) {
				next = append(next, after)
			}
		}
		if c.optional || c.answer == saidNothing && next == nil {
			next = append(next, state)
		}
		return next
	},
	Equal: func(a, b any) bool { return a == b },
}

// linearizable reports whether the model explains the answers that have come until some time. It also reports true if
// it has not decided by the deadline, unless that is zero.
func linearizable(calls []lifeCall, until time.Duration, deadline time.Time) bool {
	var ops []porcupine.Operation
	for _, c := range calls {
		if c.answer == saidRefused || c.start > until {
			continue
		}
		op := porcupine.Operation{Input: &c, Call: int64(c.start), Return: int64(c.end)}
		if c.answer == saidNothing {
			op.Return = math.MaxInt64
		}
		c.optional = c.optional || c.end > until
		ops = append(ops, op)
	}
	var within time.Duration
	if !deadline.IsZero() {
		within = max(time.Until(deadline), 1)
	}
	return porcupine.CheckOperationsTimeout(lifeModel.ToModel(), ops, within) != porcupine.Illegal
}

// checkLife returns an error with the calls up to the first answer that the model cannot explain.
// It returns nil if a deadline passes first.
func checkLife(calls []lifeCall, deadline time.Time) error {
	if linearizable(calls, math.MaxInt64, deadline) {
		return nil
	}
	slices.SortStableFunc(calls, func(a, b lifeCall) int { return cmp.Compare(a.end, b.end) })
	first := slices.IndexFunc(calls, func(c lifeCall) bool { return !linearizable(calls, c.end, deadline) })
	if first < 0 && !deadline.IsZero() {
		return nil
	}
	wrong := calls[first]
	var text strings.Builder
	for _, c := range calls {
		if c.start <= wrong.end {
			fmt.Fprintln(&text, c)
		}
	}
	return fmt.Errorf("\n%sno order of these calls explains %q, which ends at %.6f", &text, wrong.verb, wrong.end.Seconds())
}
