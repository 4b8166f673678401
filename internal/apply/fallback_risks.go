package apply

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// guessRisks stands in for a preview at brokers that cannot count: Apache Kafka, and the last release. It goes by the
// table of settings, and by the kind of a topic's config.
func guessRisks(ctx context.Context, c *admin.Client, a *Applied) (risks []string) {
	const harm = " may remove what is stored, and these brokers cannot count that"
	var topic string
	var partitions int32
	switch t := a.entry.Thing.(type) {
	case *declared.Topic:
		topic = t.Name
		partitions = t.Partitions
	case *declared.Queue:
		topic = t.Name
		partitions = t.Partitions
	case *declared.SQSQueue, *declared.Policy: // the broker's dry run has guessed, but not for a deletion
		if a.Result == declared.Deleted {
			risks = append(risks, "a policy that applies in its place"+harm)
		}
		return risks
	}
	for _, change := range a.Changes {
		if change.Before != inheritedValue && mayRemove(change) {
			risks = append(risks, "the new "+change.What+harm)
		}
	}
	if partitions > 0 {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout())
		defer cancel()
		if warning := admin.OrderWarning(ctx, c, topic, partitions); warning != "" {
			risks = append(risks, warning)
		} else if t, err := admin.LookUpTopic(ctx, c, topic); err == nil && len(t.Partitions) < int(partitions) && !isKnownPlain(ctx, c, topic) {
			risks = append(risks, "more partitions end a stream and split a queue's length limit, and these brokers cannot count that")
		}
	}
	return risks
}

func mayRemove(c declared.Change) bool {
	row := setting.Of(c.What)
	if i := slices.IndexFunc(setting.All, func(s setting.Setting) bool { return s.Field == c.What }); i >= 0 {
		row = setting.All[i]
	}
	before, after := plainValue(c.Before), plainValue(c.After)
	switch {
	case row.Is(setting.KeepsJobs), c.What == "remote.storage.enable":
		return after == "false"
	case c.What == setting.DeleteFinished:
		return after == "true"
	case row.Is(setting.Private) && setting.IsLimit(row.Config):
		return isLower(before, after, row.Off)
	case row.Is(setting.Private):
		return after != row.Off
	case strings.HasPrefix(strings.TrimPrefix(c.What, "log."), "retention."):
		return isLower(before, after, "-1")
	}
	return strings.HasSuffix(c.What, "cleanup.policy")
}

// plainValue undoes admin.ReadableValue, which may add a duration or a size in brackets.
func plainValue(shown string) string {
	text, _, _ := strings.Cut(shown, " (")
	return strings.ToLower(text)
}

// isLower compares two limits. What is no number counts as lower.
func isLower(before, after, none string) bool {
	was, unknown := strconv.ParseInt(before, 10, 64)
	is, wrong := strconv.ParseInt(after, 10, 64)
	return after != none && (before == none || unknown != nil || wrong != nil || is < was)
}
