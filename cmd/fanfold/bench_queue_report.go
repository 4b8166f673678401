package main

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/queuebench"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

// queueBenchReport is what -o json writes. If jobs were lost or the run ended early, it has both a result and an error.
type queueBenchReport struct {
	Verb    string             `json:"verb"`
	Brokers []string           `json:"brokers"`
	Topic   string             `json:"topic"`
	Load    string             `json:"load"`
	Result  *queuebench.Result `json:"result,omitempty"`
	Notes   []string           `json:"notes,omitempty"`
	Error   string             `json:"error,omitempty"`
}

// queueProgress returns what draws the progress of a run.
func queueProgress(run *queuebench.Run, duration time.Duration) func() string {
	var before int64
	var measured time.Duration
	last := time.Now()
	return func() string {
		phase, acked, unfinished := run.Progress()
		passed := max(time.Since(last), time.Millisecond)
		rate := float64(acked-before) / passed.Seconds()
		last = time.Now()
		before = acked
		if phase >= queuebench.Measuring {
			measured += passed
		}
		return fmt.Sprintf("%s %s %s jobs/s, backlog %s", phase, progressBar(measured.Seconds()/duration.Seconds()),
			formatJobRate(rate), units.FormatCount(int64(unfinished)))
	}
}

func formatJobRate(rate float64) string {
	if rate < 10 {
		return strconv.FormatFloat(rate, 'g', 2, 64)
	}
	return units.FormatCount(int64(math.Round(rate)))
}

// describe is the load in one line.
func (b *queueBench) describe() string {
	l := b.load
	parts := []string{
		"jobs of " + units.FormatBytes(int64(l.JobBytes)),
		units.Plural(int64(l.Publishers), "publisher"),
		units.Plural(int64(l.Groups), "group") + " of " + units.Plural(int64(l.Workers), "worker"),
		units.Plural(int64(b.flags.clients), "client"),
	}
	if l.Rate > 0 {
		parts = append(parts, formatJobRate(l.Rate)+" jobs/s")
	}
	if l.JobTime > 0 {
		parts = append(parts, l.JobTime.String()+" a job")
	}
	if l.FailShare > 0 {
		parts = append(parts, fmt.Sprintf("%g%% fail once", b.failPercent))
	}
	if l.Keys > 0 {
		parts = append(parts, units.Plural(int64(l.Keys), "key"))
	}
	if o := b.options; o.Partitions > 0 && o.Replicas > 0 {
		parts = append(parts, units.Plural(int64(o.Partitions), "partition"), units.Plural(int64(o.Replicas), "replica"))
	}
	return strings.Join(append(parts, b.flags.configs...), ", ")
}

// describeRates gives the rate of one group, so that more groups do not look like a faster queue.
func (b *queueBench) describeRates(r *queuebench.Result) string {
	text := formatJobRate(r.JobsPerSecond/float64(b.load.Groups)) + " jobs/s finished"
	if b.load.Groups > 1 {
		text += " per group (" + formatJobRate(r.JobsPerSecond) + " in all)"
	}
	if b.load.Rate > 0 {
		text += " and " + formatJobRate(r.PublishedPerSecond) + " published"
	}
	return text + ", over " + units.FormatElapsed(time.Duration(r.Seconds*float64(time.Second)))
}

// write writes the result, which may be nil.
func (b *queueBench) write(r *queuebench.Result, failure error, asJSON bool) error {
	if asJSON {
		report := queueBenchReport{Verb: b.verb, Brokers: b.app.brokers, Topic: b.topic, Load: b.describe(), Result: r}
		if r != nil {
			report.Notes = b.load.Notes(r)
		}
		if failure != nil {
			report.Error = failure.Error()
		}
		return b.app.writeJSON(report)
	}
	if r == nil {
		return nil
	}
	out := b.app.stdout
	fmt.Fprintf(out, "%s %s\n", b.app.outStyle.heading("queue:"), b.describe())
	fmt.Fprintf(out, "%s\n\n", b.describeRates(r))
	err := b.writeTimes([]timesRow{{"publish to stored", r.Stored}, {"publish to start", r.Start}, {"publish to ack", r.Ack}})
	if err != nil {
		return err
	}
	for _, note := range b.load.Notes(r) {
		fmt.Fprintln(out, note)
	}
	if r.Groups == nil {
		return nil
	}
	fmt.Fprintln(out)
	return b.writeGroups(r)
}

func (b *queueBench) writeGroups(r *queuebench.Result) error {
	t := table.New(table.Left("GROUP"), table.Right("FINISHED"), table.Right("LOST OR STUCK"), table.Right("REPEATS"),
		table.Right("PLANNED FAILURES"), table.Right("UNCONFIRMED ACKS"))
	t.Heading = b.app.outStyle.heading
	complete := true
	var unconfirmed int64
	for i, g := range r.Groups {
		t.Row(strconv.Itoa(i+1), units.FormatCount(g.Finished), units.FormatCount(g.Lost), units.FormatCount(g.Repeats),
			units.FormatCount(g.Failed), units.FormatCount(g.Unconfirmed))
		complete = complete && g.Finished == r.Published
		unconfirmed += g.Unconfirmed
	}
	if err := t.Write(b.app.stdout); err != nil || !complete {
		return err
	}
	if unconfirmed > 0 {
		return b.app.say("no job was lost, but the brokers have not confirmed %s: such jobs run again", units.Plural(unconfirmed, "ack"))
	}
	return b.app.say("verified: %s published, and each group has finished each of them", units.Plural(r.Published, "job"))
}
