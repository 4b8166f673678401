package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

// SummarizeQueue explains in sentences how a queue that was just declared treats its jobs. It returns
// nil if the effective settings cannot be read, because the declaration has succeeded regardless.
func SummarizeQueue(ctx context.Context, c *Client, m *MadeQueue) []string {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	current, pushes := currentSettings(ctx, c, m)
	if current == nil {
		return nil
	}
	// The changes come first and so take precedence, because a dry run has not stored them.
	var configs jobs.ConfigList
	for _, change := range m.Changes {
		configs = append(configs, queuewire.Config{Name: change.What, Value: &change.After})
		if change.What == "push" {
			pushes = change.After != ""
		}
	}
	configs = append(configs, current...)
	return append(deliverySentences(configs, pushes), retrySentences(configs)...)
}

// currentSettings returns a queue's effective configs, or the defaults if it does not exist yet,
// and whether it is a push queue. Configs whose value is unknown are left out.
func currentSettings(ctx context.Context, c *Client, m *MadeQueue) (_ jobs.ConfigList, pushes bool) {
	if m.Existed || !m.DryRun {
		// The push status comes with the workers. For a new queue, m.Changes has it already.
		details := queuewire.Details{Configs: true, Workers: m.Existed}
		s, err := askQueue(ctx, c, queuewire.Describe{Queue: Queue{Topic: m.Topic, Group: m.Group}, Details: details})
		if err != nil || s.ConfigsDenied != nil {
			return nil, false
		}
		return s.AllConfigs, s.Push != nil
	}
	groups, err := groupConfigs(ctx, c, m.Group)
	if err != nil {
		return nil, false
	}
	// An explicitly set value may belong to another queue of the group, and hides the default.
	return slices.DeleteFunc(groups[m.Group], func(c queuewire.Config) bool {
		return kmsg.ConfigSource(c.Source) == kmsg.ConfigSourceGroupConfig
	}), false
}

// featureSentences describe optional features. Each applies unless its config is off.
var featureSentences = []struct{ config, sentence string }{
	{setting.Paused, "The queue is paused."},
	{setting.Order, "Jobs with the same key run one at a time, in order."},
	{setting.Priorities, "Jobs with a higher priority run first."},
	{setting.Fair, "Keys take turns, so a busy key cannot hold up the others."},
}

// durationSentences describe time limits. Each applies if its config is positive.
var durationSentences = []struct{ config, format string }{
	{setting.Visibility, "A job is redelivered if its worker does not respond for %s."},
	{setting.PushGrace, "During an endpoint outage, jobs are retried for up to %s without counting attempts (--push-grace)."},
	{setting.MaxRunningTime, "An attempt fails if it runs for more than %s."},
	{setting.KeepResults, "The result of a successful job is kept for %s."},
	{setting.ReplaceWaiting, "A new job replaces the waiting job with its key, until the key has waited for %s. A key runs one job at a time."},
	{setting.DedupWindow, "A job whose id repeats within %s is skipped."},
}

func deliverySentences(configs jobs.ConfigList, pushes bool) (sentences []string) {
	for _, s := range featureSentences {
		if value := configs.Value(s.config); value != "" && value != setting.Of(s.config).Off {
			sentences = append(sentences, s.sentence)
		}
	}
	unused := []string{setting.PushGrace}
	if pushes {
		unused = []string{setting.Visibility}
		sentences = append(sentences, "The broker pushes each job to the endpoint, so no worker is needed.")
	} else if declaredOverAMQP(configs) {
		unused = append(unused, setting.Visibility)
		sentences = append(sentences,
			"A job is redelivered if its AMQP worker disconnects or exceeds the consumer timeout.",
			fmt.Sprintf("The visibility timeout of %s applies only to workers that use other protocols.", units.FormatMillis(configs.Number(setting.Visibility))))
	}
	for _, s := range durationSentences {
		if millis := configs.Number(s.config); millis > 0 && !slices.Contains(unused, s.config) {
			sentences = append(sentences, fmt.Sprintf(s.format, units.FormatMillis(millis)))
		}
	}
	if ttl := configs.Number(setting.TTL); ttl > 0 {
		sentences = append(sentences, expirySentence(configs, ttl))
	}
	return sentences
}

// declaredOverAMQP reports whether an AMQP declaration created the queue. SQS also stores a name with its queues,
// but checks their delivery limit when a job is taken.
func declaredOverAMQP(configs jobs.ConfigList) bool {
	return configs.Value(setting.Name) != "" && configs.Value(setting.LimitAt) != "take"
}

// removal describes what happens to a job that the queue gives up on.
func removal(configs jobs.ConfigList) string {
	if configs.Value(setting.DeadLetters) == "" {
		return "is dropped"
	}
	return "becomes a dead letter"
}

func expirySentence(configs jobs.ConfigList, ttl int64) string {
	outcome := removal(configs)
	if configs.Value(setting.OnExpiry) == "drop" {
		outcome = "is dropped"
	}
	return fmt.Sprintf("A job expires if it waits for more than %s, and then %s.", units.FormatMillis(ttl), outcome)
}

func retrySentences(configs jobs.ConfigList) []string {
	attempts := min(configs.Number(setting.Deliveries), math.MaxInt16) // the protocol's limit
	ttl := configs.Number(setting.TTL)
	switch {
	case attempts == 0: // the limit is unknown
		return nil
	case attempts < 0 && ttl > 0:
		return []string{"A failing job is retried until it expires.", "To retry for longer, raise --ttl."}
	case attempts < 0:
		return []string{"A failing job is retried with no limit on attempts."}
	case attempts == 1:
		return []string{"A failing job is not retried: it " + removal(configs) + "."}
	}
	limit := fmt.Sprintf("A failing job gets %d attempts, and then %s.", attempts, removal(configs))
	advice := "To retry for longer, raise --max-deliveries or --backoff."
	first := configs.Number(setting.Backoff)
	if first <= 0 {
		return []string{limit, "It is retried immediately, unless the worker asks for a delay.", advice}
	}
	policy := configs.Value(setting.BackoffPolicy)
	longest := configs.Number(setting.MaxBackoff)
	if policy == "" || longest == 0 { // unknown
		return []string{limit}
	}
	var total, last int64
	for i := range int(attempts) - 1 {
		last = int64(setting.BackoffMillis(policy, first, longest, i+1))
		total += last
	}
	if ttl > 0 && ttl < total {
		return []string{
			fmt.Sprintf("A failing job gets at most %d attempts, but retries end when it expires after %s.", attempts, units.FormatMillis(ttl)),
			"To retry for longer, raise --ttl.",
		}
	}
	advice = "To retry for longer, use --retry-for, or raise --max-deliveries or --backoff."
	if last == longest {
		advice = "To retry for longer, use --retry-for, or raise --max-deliveries or --max-backoff."
	}
	pauses := units.FormatMillis(last)
	if first < last {
		pauses = units.FormatMillis(first) + " to " + pauses
	}
	return []string{limit, fmt.Sprintf("It is retried for about %s in total, with %s between attempts.", approximately(total), pauses), advice}
}

// approximately formats a duration with at most two units.
func approximately(millis int64) string {
	unit := time.Millisecond
	switch {
	case millis >= 24*time.Hour.Milliseconds():
		unit = time.Hour
	case millis >= time.Hour.Milliseconds():
		unit = time.Minute
	case millis >= time.Second.Milliseconds():
		unit = time.Second
	}
	step := unit.Milliseconds()
	return units.FormatMillis((millis + step/2) / step * step)
}
