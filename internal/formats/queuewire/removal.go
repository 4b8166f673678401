package queuewire

import (
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// HeaderTTL says how long a job may wait: milliseconds, or a duration such as 90m, as text.
const HeaderTTL = "fanfold.ttl"

// MaxTTL is the longest time to live.
const MaxTTL = setting.MaxTTL

// Removal is what a change of settings removes from one queue or topic.
type Removal struct {
	Topic       string   `json:"topic"`
	Group       string   `json:"group,omitempty"` // empty: Count is records of the topic, and not jobs
	Count       int64    `json:"count"`
	DeadLetters int64    `json:"dead_letters,omitempty"` // the part of Count that become dead letters
	UpTo        bool     `json:"up_to,omitempty"`        // it may be fewer
	Unknown     bool     `json:"unknown,omitempty"`      // it may be more, because a leader has not answered
	Causes      []string `json:"causes,omitempty"`
}

// Removals is all that a change removes. A nil pointer stands for nothing.
type Removals struct {
	Jobs        int64 `json:"jobs"`
	DeadLetters int64 `json:"dead_letters"` // the part of Jobs that become dead letters
	Records     int64 `json:"records"`
	UpTo        bool  `json:"up_to"`
	Unknown     bool  `json:"unknown"`
	// From has the largest parts that the caller may describe. Unlisted is the number of the others.
	From     []Removal `json:"from"`
	Unlisted int64     `json:"unlisted,omitempty"`
}

// Effect is what a change does to the jobs and records that are already stored.
type Effect struct {
	Removes *Removals `json:"removes,omitempty"`
	// RunsEarly counts the delayed jobs that become ready at once, because delays are turned off.
	RunsEarly *Removals `json:"runs_early,omitempty"`
}

// String returns words that can follow "removes".
func (r Removal) String() string {
	noun, source := "job", Queue{Topic: r.Topic, Group: r.Group}.String()
	if r.Group == "" {
		noun, source = "record", fmt.Sprintf("topic %q", r.Topic)
	}
	details := strings.Join(r.Causes, ", ")
	if r.DeadLetters > 0 {
		details += fmt.Sprintf("; %d to dead letters", r.DeadLetters)
	}
	amount := units.Plural(r.Count, noun)
	switch {
	case r.Unknown:
		amount = "an unknown number of " + noun + "s"
		details += "; a node is not responding"
		if r.Count > 0 {
			details += fmt.Sprintf(", and the others count %d", r.Count)
		}
	case r.UpTo:
		amount = "up to " + amount
	}
	if details == "" {
		return amount + " of " + source
	}
	return fmt.Sprintf("%s of %s (%s)", amount, source, strings.TrimPrefix(details, "; "))
}

// Total returns the sums, in words that can follow "removes".
func (r *Removals) Total() string {
	if r == nil {
		return "nothing"
	}
	var amounts []string
	if r.Jobs > 0 {
		amounts = append(amounts, units.Plural(r.Jobs, "job"))
	}
	if r.Records > 0 {
		amounts = append(amounts, units.Plural(r.Records, "record"))
	}
	if r.UpTo && amounts != nil {
		amounts[0] = "up to " + amounts[0]
	}
	if r.Unknown {
		amounts = append(amounts, "an unknown number of jobs or records on nodes that are not responding")
	}
	return strings.Join(amounts, " and ")
}

// String returns the sums and their parts, in words that can follow "removes".
func (r *Removals) String() string {
	switch parts := r.Parts(); {
	case r == nil:
		return r.Total()
	case len(r.From) == 1 && r.Unlisted == 0:
		return parts[0]
	default:
		return r.Total() + ": " + strings.Join(parts, ", ")
	}
}

// Parts returns a text for each of From, and one for the others.
func (r *Removals) Parts() (parts []string) {
	if r == nil {
		return nil
	}
	for _, from := range r.From {
		parts = append(parts, from.String())
	}
	if r.Unlisted > 0 {
		parts = append(parts, fmt.Sprintf("queues or topics that are not listed, or that you may not describe: %d", r.Unlisted))
	}
	return parts
}

// Preview asks what a change would remove that has no dry run of its own. It changes nothing.
type Preview struct {
	Resume bool       `json:"resume,omitempty"` // the hold of a restored cluster ends
	Rewind *Rewinding `json:"rewind,omitempty"`

	// The configs of a topic change. A nil value is the default.
	Topic        string             `json:"topic,omitempty"`
	TopicConfigs map[string]*string `json:"topic_configs,omitempty"`
	Partitions   int32              `json:"partitions,omitempty"` // 0: as many as now
}

// Rewinding says from which offsets on a queue delivers its jobs again, by partition.
type Rewinding struct {
	Queue
	Anew     map[int32]int64 `json:"anew,omitempty"`     // these forget all that was before
	Replayed map[int32]int64 `json:"replayed,omitempty"` // these keep their unfinished jobs
}
