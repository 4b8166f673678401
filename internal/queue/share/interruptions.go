package share

import "fmt"

// A delivery is interrupted if its worker stops in an orderly way, and its protocol cannot say whether the work
// had begun. Such a delivery stays in the delivery count, because the work may be repeated. But it counts for a
// limit of its own, so that deploys do not kill the records that a worker has only prefetched.

const (
	// MaxInterruptions ends a record that makes each of its workers stop, if the group has a delivery limit.
	MaxInterruptions = 100
	// interruptionsOfFailure is how many interruptions hold a record back as much as one failure does.
	interruptionsOfFailure = 5
)

func interruptedText(count int8) string {
	return fmt.Sprintf("its workers have stopped %d times without finishing it; the limit is %d", count, MaxInterruptions)
}

// attempts returns the deliveries that count for the delivery limit.
func (r *run) attempts() int { return int(r.deliveries) - int(r.interruptions) }

// suspicion is attempts for the backoff and the place in the queue. It grows slowly with interruptions, so
// that a record which stops its workers lets the others pass long before these reach MaxInterruptions.
func (r *run) suspicion() int { return r.attempts() + int(r.interruptions)/interruptionsOfFailure }

// noteInterruption makes the current delivery an interrupted one. A call that is repeated cannot make attempts negative.
func (r *run) noteInterruption() {
	if r.attempts() > 0 && r.interruptions < MaxInterruptions {
		r.interruptions++
	}
}

// interrupt counts an interruption of acquired records, and releases them.
func (p *Partition) interrupt(first, last int64, o *Options) {
	p.counters.Returned += last - first + 1
	for offset := first; offset <= last; {
		r := p.runs.at(offset)
		end := min(r.last, last)
		count := min(r.interruptions+1, MaxInterruptions)
		p.changeInMemory(offset, end, func(r *run) { r.interruptions = count })
		released := Options{Delay: o.Delay, Interrupted: true, Reason: r.reason}
		if count >= interruptionsOfFailure {
			released.Reason = interruptedText(count)
		}
		p.release(offset, end, &released)
		offset = end + 1
	}
}
