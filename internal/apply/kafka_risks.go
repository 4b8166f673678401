package apply

import (
	"context"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// risksOnKafka replaces the preview for Apache Kafka, which cannot count what a change removes. It infers the risks
// from which configs change.
func risksOnKafka(ctx context.Context, c *admin.Client, a *Applied) (risks []string) {
	const harm = " may remove stored records, and these brokers cannot count them"
	var topic string
	var partitions int32
	switch t := a.entry.Thing.(type) {
	case *declared.Topic:
		topic = t.Name
		partitions = t.Partitions
	case *declared.Queue:
		topic = t.Name
		partitions = t.Partitions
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
		}
	}
	return risks
}

func mayRemove(c declared.Change) bool {
	before, after := plainValue(c.Before), plainValue(c.After)
	switch {
	case c.What == "remote.storage.enable":
		return after == "false"
	case strings.HasPrefix(strings.TrimPrefix(c.What, "log."), "retention."):
		return isLower(before, after)
	}
	return strings.HasSuffix(c.What, "cleanup.policy")
}

// plainValue undoes admin.ReadableValue, which may add a duration or a size in brackets.
func plainValue(shown string) string {
	text, _, _ := strings.Cut(shown, " (")
	return strings.ToLower(text)
}

// isLower reports whether the retention limit after is lower than before. A non-numeric value counts as lower.
func isLower(before, after string) bool {
	const none = "-1"
	was, unknown := strconv.ParseInt(before, 10, 64)
	is, wrong := strconv.ParseInt(after, 10, 64)
	return after != none && (before == none || unknown != nil || wrong != nil || is < was)
}
