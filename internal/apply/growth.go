package apply

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// GrowthWarning says what more partitions would break for good, such as a stream. It is "" if the brokers name nothing.
func GrowthWarning(ctx context.Context, c *admin.Client, topic string, partitions int32) string {
	step := &Step{}
	step.Entries.Add(&declared.Topic{Name: topic, Partitions: partitions})
	a, _ := callFile(ctx, c, FileCall{Preview: []*Step{step}}) // older brokers cannot tell, and the change itself reports what is wrong
	return strings.Join(a.Harm.Lasting, "; ")
}

// isKnownPlain reports whether brokers that cannot count show that a topic is no stream, and has no length limit.
func isKnownPlain(ctx context.Context, c *admin.Client, topic string) bool {
	a, err := callFile(ctx, c, FileCall{Export: true})
	if err != nil {
		return errors.Is(err, admin.ErrNoFileCalls) // Apache Kafka has neither
	}
	isOfAMQP := slices.ContainsFunc(a.File.AMQPQueues, func(q *declared.AMQPQueue) bool { return q.Name == topic })
	isListed := slices.ContainsFunc(a.File.Topics, func(t *declared.Topic) bool { return t.Name == topic })
	return isListed && !isOfAMQP && admin.NoQueueHas(ctx, c, topic, setting.MaxJobs) && admin.NoQueueHas(ctx, c, topic, setting.MaxBytes)
}
