package amqpdiff

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Brokers has the addresses of two brokers that let guest in.
type Brokers struct {
	RabbitMQ, Fanfold string

	runs atomic.Int64
}

var (
	fast = pace{quiet: 8 * time.Millisecond, behind: 300 * time.Millisecond}
	slow = pace{quiet: 60 * time.Millisecond, behind: 1500 * time.Millisecond}
)

const (
	sideBySide = 8  // sequences; they mostly wait
	mostShown  = 12 // differences, after which the search ends
)

// Result is what a search has found.
type Result struct {
	Differences []string       // the shortest sequence of each, with what the brokers said
	Agreed      int            // sequences
	Chance      []string       // sequences that differed once, and not again
	Known       map[string]int // sequences that ended at a known difference
}

// Search compares the brokers in so many sequences. Those of a seed are always the same.
func (b *Brokers) Search(seed, sequences int) (Result, error) {
	var (
		mu      sync.Mutex
		result  = Result{Known: map[string]int{}}
		kinds   = map[string]bool{}
		failed  error
		next    atomic.Int64
		workers sync.WaitGroup
	)
	// tally reports whether a difference is of a new kind, and whether the search goes on.
	tally := func(first, d *difference, err error) (isNew, more bool) {
		mu.Lock()
		defer mu.Unlock()
		switch failed = errors.Join(failed, err); {
		case err != nil:
		case first == nil:
			result.Agreed++
		case explanation(first) != "":
			result.Known[explanation(first)]++
		case d == nil:
			result.Chance = append(result.Chance, first.String())
		case !kinds[d.kind()]:
			kinds[d.kind()], isNew = true, true
		}
		return isNew, failed == nil && len(kinds) < mostShown
	}
	for range sideBySide {
		workers.Go(func() {
			for n, more := next.Add(1), true; more && n <= int64(sequences); n = next.Add(1) {
				var d *difference
				first, err := b.compare(sequence(uint64(seed), uint64(n)), fast)
				if first != nil && explanation(first) == "" {
					d, err = b.again(first, slow, slow)
				}
				var isNew bool
				if isNew, more = tally(first, d, err); isNew {
					d, err = b.shorten(d)
					mu.Lock()
					failed = errors.Join(failed, err)
					result.Differences = append(result.Differences, fmt.Sprintf("sequence %d:\n%s", n, d))
					mu.Unlock()
				}
			}
		})
	}
	workers.Wait()
	return result, failed
}

// again returns the difference of the last run, if there is one that is not known at each pace.
func (b *Brokers) again(d *difference, paces ...pace) (_ *difference, err error) {
	for _, p := range paces {
		if d, err = b.compare(d.steps, p); err != nil || d == nil || explanation(d) != "" {
			return nil, err
		}
	}
	return d, nil
}

var details = regexp.MustCompile(`\b[AB]\d |\d+|"[^"]*"`)

// kind is the same for differences that likely have one cause.
func (d *difference) kind() string {
	only := func(these, others []string) []string {
		these = slices.DeleteFunc(slices.Clone(these), func(line string) bool { return slices.Contains(others, line) })
		for i, line := range these {
			these[i] = strings.Fields(details.ReplaceAllString(line, ""))[0]
		}
		return slices.Compact(these)
	}
	return fmt.Sprint(d.last().method, only(d.rabbit, d.fanfold), only(d.fanfold, d.rabbit))
}

// shorten leaves out steps, in ever smaller parts, as long as the brokers differ.
func (b *Brokers) shorten(long *difference) (*difference, error) {
	d := long
	for size := len(d.steps) / 2; size > 0; size /= 2 {
		for end := len(d.steps) - 1; end > 0; end -= size {
			shorter, err := b.again(&difference{steps: slices.Concat(d.steps[:max(0, end-size)], d.steps[end:])}, fast)
			if err != nil {
				return d, err
			}
			if shorter != nil && shorter.kind() == long.kind() {
				d, end = shorter, min(end, len(shorter.steps)-1+size)
			}
		}
	}
	if sure, err := b.again(d, slow); sure != nil {
		return sure, err
	}
	return long, nil
}
