package setting

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/text/units"
)

// Change is a change of a queue's configs.
type Change struct {
	Asked map[string]string
	Has   func(config string) string // the value before the change, perhaps a default
}

func (c Change) value(config string) string { return cmp.Or(c.Asked[config], c.Has(config)) }

func (c Change) number(config string) int64 {
	n, _ := strconv.ParseInt(c.value(config), 10, 64) // the brokers refuse what is no number
	return n
}

// Surprises has a note for each config that is asked for and will not do what its name suggests. These are
// not refused, because a later call may add what is missing.
func (c Change) Surprises() (notes []string) {
	asked, deduplicates := c.Asked, c.number(DedupWindow) > 0
	if slices.Contains([]string{asked[MaxJobs], asked[MaxBytes]}, "0") {
		notes = append(notes, "with a maximum length of 0, no job can wait in the queue; for no limit, set it to none, or -1 as a config")
	}
	if asked[Overflow] == "drop-oldest" && max(c.number(MaxJobs), c.number(MaxBytes)) < 0 {
		notes = append(notes, "drop-oldest has no effect, because the queue has no maximum length")
	}
	if asked[OnExpiry] == "drop" && c.number(TTL) == 0 && c.value(TTLHeaders) != "true" {
		notes = append(notes, "no job expires, because the queue has no time to live, and ignores that of a job")
	}
	if asked[DedupScope] == "key" && !deduplicates {
		notes = append(notes, DedupScope+" has no effect, because the queue has no deduplication window")
	}
	if asked[Isolation] == "read_uncommitted" && deduplicates {
		notes = append(notes, "read_uncommitted has no effect, because a queue with deduplication reads only committed records")
	}
	replaces := c.number(ReplaceWaiting) > 0
	if asked[Isolation] == "read_uncommitted" && replaces {
		notes = append(notes, "read_uncommitted has no effect, because a queue that replaces waiting jobs reads only committed records")
	}
	if asked[Fair]+asked[ReplaceWaiting] != "" && replaces && c.value(Fair) == "true" {
		notes = append(notes, "fairness and replacement use the same key; if the key names a tenant, that tenant's jobs replace each other")
	}
	if asked[DedupWindow]+asked[ReplaceWaiting] != "" && replaces && deduplicates {
		notes = append(notes, "a duplicate is dropped even if its original was replaced, so give each update its own id")
	}
	if asked[Order] == "none" && replaces {
		notes = append(notes, "order by key stays on, because the queue replaces waiting jobs")
	}
	if asked[KeyConcurrency]+asked[Order]+asked[ReplaceWaiting] != "" && c.number(KeyConcurrency) > 1 && OrdersByKey(c.value) {
		notes = append(notes, fmt.Sprintf("with order by key one job of a key runs at a time, not %d", c.number(KeyConcurrency)))
	}
	return notes
}

// FitBackoff raises the longest backoff in Asked if it would cut the first one. If the longest one is asked
// for and too short, that is an error.
func (c Change) FitBackoff() (notes []string, err error) {
	switch first, most := c.number(Backoff), c.number(MaxBackoff); {
	case most <= 0 || first <= most:
	case c.Asked[MaxBackoff] != "":
		err = fmt.Errorf("the backoff of %s is longer than the maximum backoff of %s", units.FormatMillis(first), units.FormatMillis(most))
	case c.Asked[Backoff] != "":
		c.Asked[MaxBackoff] = c.Asked[Backoff]
		notes = append(notes, fmt.Sprintf("the maximum backoff is raised to %s, so each wait is that long; for waits that grow, set a higher max backoff", units.FormatMillis(first)))
	}
	return notes, err
}

// LostBeforeCreation says which jobs a share group loses that Kafka's workers have started without a queue, and how to
// get them back. It is empty if somebody has set the configs that prevent it. args names the queue in a command.
func LostBeforeCreation(value func(config string) string, args string) string {
	var lost []string
	if value(Reset) != "earliest" {
		lost = append(lost, "skipped the jobs that were published before")
	}
	if value(DeadLetters) == "" {
		lost = append(lost, "dropped the jobs that failed")
	}
	if lost == nil {
		return ""
	}
	return fmt.Sprintf("a Kafka worker started before the queue was created, so it may have %s, as in Kafka; "+
		"to get them back, stop the workers and run all jobs again, the finished ones too: fanfold queue rewind %s --to beginning",
		strings.Join(lost, " and "), args)
}
