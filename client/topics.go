package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuemake"
)

// TopicOptions describe a topic to create. The zero value has the brokers' defaults.
type TopicOptions struct {
	// Partitions is the largest number of members that can share the work of a consumer group.
	Partitions int
	// Replicas is the number of copies of each partition. If the brokers have no default, a cluster of three or more
	// nodes keeps three.
	Replicas int
	// Retention is how long messages are kept, whether or not they were read. The brokers' default is seven days. A
	// negative value keeps them forever.
	Retention time.Duration
	// Configs are for settings that have no field here, such as "cleanup.policy": "compact".
	Configs map[string]string
}

// CreateTopic creates a topic for a stream. A program can call it at each start: if the topic exists, CreateTopic
// changes nothing, and logs where the topic differs from the options. The user needs permission to describe the topic,
// and to create it. The retention and other configs are compared only if the user may describe the topic's configs.
func (c *Client) CreateTopic(ctx context.Context, topic string, options TopicOptions) error {
	if err := c.makeTopic(ctx, topic, &options); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, withRight(c.dials.explain(err), "create", topic, ""))
	}
	return nil
}

func (c *Client) makeTopic(ctx context.Context, topic string, o *TopicOptions) error {
	if o.Partitions < 0 || o.Partitions >= math.MaxInt32 || o.Replicas < 0 || o.Replicas > math.MaxInt16 {
		return fmt.Errorf("there cannot be %d partitions with %d replicas", o.Partitions, o.Replicas)
	}
	configs, err := o.configs()
	if err != nil {
		return err
	}
	notes, err := queuemake.MakeTopic(ctx, c.producer, topic, int32(o.Partitions), int32(o.Replicas), configs)
	for _, note := range notes {
		c.log.Warn("a topic differs from what was requested", "topic", topic, "cause", note)
	}
	return err
}

func (o *TopicOptions) configs() (map[string]string, error) {
	const retention = "retention.ms"
	configs := map[string]string{}
	maps.Copy(configs, o.Configs)
	switch {
	case o.Retention == 0:
	case configs[retention] != "":
		return nil, errors.New("set only one of TopicOptions.Retention and the retention.ms config")
	case o.Retention < 0:
		configs[retention] = "-1"
	case o.Retention < time.Second: // such as Retention: 7, which was meant as days
		return nil, fmt.Errorf("TopicOptions.Retention is %v, which is less than a second; write, for example, 7 * 24 * time.Hour", o.Retention)
	default:
		configs[retention] = strconv.FormatInt(o.Retention.Milliseconds(), 10)
	}
	return configs, nil
}
