package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// defaultMaxMessageBytes is Kafka's default of max.message.bytes, for
	// brokers that do not tell.
	defaultMaxMessageBytes = 1_048_588
	// largestBatch is the limit for topics with a larger max.message.bytes. By default Kafka
	// takes no request above 100 MiB (socket.request.max.bytes).
	largestBatch = 99 << 20
	// appearing is how long a topic may take to appear after a broker was told that it may create
	// the topic. At first brokers answer that it is unknown.
	appearing = 3 * time.Second
	// appearInterval is how often to ask for the topic in that time.
	appearInterval = 50 * time.Millisecond
)

// accepts is what a topic takes.
type accepts struct {
	limit      int32 // the largest batch, bytes
	keyed      bool  // only records with a key: it is compacted
	partitions int   // how many it had when the publisher began
	created    bool  // it did not exist before the publisher asked for it
	restamps   bool  // the broker replaces timestamps with its own time
}

// noPartition is the error for a partition that a topic does not have.
func noPartition(topic string, partitions int, partition int32) error {
	return fmt.Errorf("topic %q has %s, numbered from 0, and no partition %d", topic, units.Plural(int64(partitions), "partition"), partition)
}

// prepareTopic waits until the topic and the wanted partition exist. It returns what the topic
// takes.
func (cfg *PublishConfig) prepareTopic(ctx context.Context, connect Connect, partition int32) (accepts, error) {
	topic, takes := cfg.Topic, accepts{limit: defaultMaxMessageBytes}
	err := connect.ask(ctx, func(ctx context.Context, c *admin.Client) error {
		partitions, created, err := awaitTopic(ctx, c, topic, cfg.AutoCreate)
		if err != nil {
			return err
		}
		if int(partition) >= partitions {
			return noPartition(topic, partitions, partition)
		}
		takes, err = acceptedBy(ctx, c, topic)
		takes.partitions, takes.created = partitions, created
		return err
	})
	if cfg.BatchBytes > 0 {
		takes.limit = cfg.BatchBytes
	}
	return takes, err
}

// awaitTopic asks for a topic until it is there, and returns the number of its
// partitions. With create, it lets the broker create a topic that is missing.
func awaitTopic(ctx context.Context, c *admin.Client, topic string, create bool) (partitions int, created bool, _ error) {
	deadline := time.Now().Add(appearing)
	for {
		req := kmsg.NewPtrMetadataRequest()
		req.AllowAutoTopicCreation = created
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr(topic)
		req.Topics = append(req.Topics, t)
		resp, err := req.RequestWith(ctx, c.Client)
		if err != nil {
			return 0, false, c.Explain(ctx, "look for topic "+topic, err)
		}
		if len(resp.Topics) != 1 {
			return 0, false, fmt.Errorf("look for topic %s: the broker returned %d topics", topic, len(resp.Topics))
		}
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
		if err == nil {
			return len(resp.Topics[0].Partitions), created, nil
		}
		missing := errors.Is(err, kerr.UnknownTopicOrPartition)
		if missing && create && !created {
			created = true
			continue
		}
		if !missing && !kerr.IsRetriable(err) || missing && !create || time.Now().After(deadline) {
			return 0, false, cmp.Or(admin.Denied(err, "write topic "+topic+" (the producer role)"), admin.TopicError(topic, err, ""))
		}
		if !wait.For(ctx, appearInterval) {
			return 0, false, c.Explain(ctx, "look for topic "+topic, ctx.Err())
		}
	}
}

// acceptedBy returns what the topic takes, by its configs. Fanfold tells these three to every user who may
// write the topic. If other brokers refuse, Kafka's defaults count.
func acceptedBy(ctx context.Context, c *admin.Client, topic string) (accepts, error) {
	takes := accepts{limit: defaultMaxMessageBytes}
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		ConfigNames: []string{"max.message.bytes", "cleanup.policy", "message.timestamp.type"},
	}}
	resp, err := req.RequestWith(ctx, c.Client)
	if err != nil {
		return takes, c.Explain(ctx, "describe the configs of topic "+topic, err)
	}
	for _, resource := range resp.Resources {
		for _, config := range resource.Configs {
			switch {
			case config.Value == nil:
			case config.Name == "max.message.bytes":
				takes.limit = parseLimit(*config.Value)
			case config.Name == "cleanup.policy":
				takes.keyed = strings.Contains(*config.Value, "compact")
			case config.Name == "message.timestamp.type":
				takes.restamps = *config.Value == "LogAppendTime"
			}
		}
	}
	return takes, nil
}

func parseLimit(value string) int32 {
	n, err := strconv.ParseInt(value, 10, 32)
	if err != nil || n < 1 {
		return defaultMaxMessageBytes
	}
	return int32(min(n, largestBatch))
}
