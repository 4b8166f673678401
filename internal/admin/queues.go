package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

type (
	// Queue is a topic and the share group that works on it.
	Queue = queuewire.Queue
	// QueueState is how a queue is.
	QueueState = jobs.QueueState
	// QueuePartition is how a queue is in a partition.
	QueuePartition = jobs.QueuePartition
)

// FindQueue is how a queue is in each partition.
func FindQueue(ctx context.Context, c *Client, q Queue) ([]QueuePartition, error) {
	s, err := askQueue(ctx, c, queuewire.Describe{Queue: q, Details: queuewire.Details{Counts: true}})
	switch {
	case err != nil:
		return nil, err
	case s.NoTopic:
		return nil, withCode(errNoSuchGroup, hinted(fmt.Errorf("the topic of %s was deleted; create the queue again", q), " with: fanfold queue create "+q.Args(), ""))
	}
	return s.Partitions, nil
}

// isMissing reports whether an error says that there is no such queue.
func isMissing(err error) bool { return errors.Is(CodeOf(err), errNoSuchGroup) }

func noSuchQueue(q Queue, others []Queue) error {
	if len(others) > 0 {
		return withCode(errNoSuchGroup, hinted(fmt.Errorf("there is no %s", q), "; did you mean: "+joinQueues(others, Queue.Args), "; there is "+joinQueues(others, Queue.String)))
	}
	return withCode(errNoSuchGroup, hinted(fmt.Errorf("there is no %s; create it", q), " with: fanfold queue create "+q.Args()+" (all queues: fanfold queue list)", " first"))
}

func joinQueues(queues []Queue, name func(Queue) string) string {
	names := make([]string, len(queues))
	for i, q := range queues {
		names[i] = name(q)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// ListQueues returns all queues, in the order of their names. A queue
// is listed even if the client may not see its configs.
func ListQueues(ctx context.Context, c *Client) ([]QueueState, error) {
	return FindQueues(ctx, c, queuewire.List{Details: listedDetails})
}

// listedDetails are what a list for people needs.
var listedDetails = queuewire.Details{
	Counts: true, Partial: true, State: true, Configs: true, Workers: true,
	ConfigNames: []string{setting.Paused, setting.DeadLetters, setting.DeadLettersTo, setting.MaxLocks},
}

// DescribeQueue is all that is known of a queue, for the command line.
func DescribeQueue(ctx context.Context, c *Client, q Queue, allConfigs bool) (*QueueState, error) {
	s, err := jobs.Describe(ctx, c.Cluster(), q, nil)
	if err != nil {
		return nil, err
	}
	if s.Hidden != nil {
		return nil, s.Hidden
	}
	Present(s, allConfigs)
	return s, nil
}

// count is a number that the brokers have told, or 0.
func count(n *int64) int64 {
	if n == nil {
		return 0
	}
	return *n
}

// queuesOf returns the queues of a topic with their configs. It fails if it cannot see them all.
func queuesOf(ctx context.Context, c *Client, topic string) (map[Queue]jobs.ConfigList, error) {
	listed, err := FindQueues(ctx, c, queuewire.List{Topic: topic, Details: queuewire.Details{Configs: true}})
	queues := map[Queue]jobs.ConfigList{}
	for i := range listed {
		if s := &listed[i]; s.Topic == topic {
			queues[Queue{Topic: topic, Group: s.Group}] = s.AllConfigs
			err = cmp.Or(err, s.ConfigsDenied)
		}
	}
	return queues, err
}

// OrderedQueues returns the queues of a topic that deliver in order by key.
func OrderedQueues(ctx context.Context, c *Client, topic string) ([]Queue, error) {
	queues, err := queuesOf(ctx, c, topic)
	var ordered []Queue
	for q, configs := range queues {
		if setting.OrdersByKey(configs.Value) {
			ordered = append(ordered, q)
		}
	}
	slices.SortFunc(ordered, func(x, y Queue) int { return cmp.Compare(x.Group, y.Group) })
	return ordered, err
}

// NoQueueHas reports whether it is known that no queue of a topic has turned a config on: it is neither true
// nor a number above 0.
func NoQueueHas(ctx context.Context, c *Client, topic, config string) bool {
	queues, err := queuesOf(ctx, c, topic)
	for _, configs := range queues {
		if value := configs.Value(config); value != "" && value != "false" && value != "0" {
			return false
		}
	}
	if err != nil || len(queues) > 0 {
		return err == nil
	}
	// Only a user who may describe the cluster is shown all groups.
	may, _ := mayDescribeCluster(ctx, c)
	return may
}
