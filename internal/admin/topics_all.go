package admin

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// errTopicsHidden says that a list of topics is not complete.
var errTopicsHidden = Denied(kerr.TopicAuthorizationFailed, "describe topic '*', because it looks at all topics")

// allTopics returns where the replicas of all topics are, as the broker that askAny asks first knows it.
// With errTopicsHidden it still returns the topics that the user may describe.
func (c *Client) allTopics(ctx context.Context) (kadm.TopicDetails, error) {
	topics, _, err := c.askAllTopics(ctx)
	return topics, err
}

// askAllTopics is like allTopics. told says that the broker knows Fanfold's tag for hidden topics.
func (c *Client) askAllTopics(ctx context.Context) (_ kadm.TopicDetails, told bool, err error) {
	req := kmsg.NewPtrMetadataRequest()
	queuewire.AskAllTopics(&req.UnknownTags)
	kresp, err := c.askAny(ctx, req)
	if err != nil {
		return nil, false, c.Explain(ctx, "list topics", err)
	}
	topics, hidden, told := topicsInMetadata(kresp)
	if !told {
		if hidden, err = c.hiddenOnDisks(ctx, topics); err != nil {
			return nil, false, c.Explain(ctx, "find out whether topics are hidden", err)
		}
	}
	if hidden {
		return topics, told, errTopicsHidden
	}
	return topics, told, nil
}

// topicsInMetadata reads a Metadata response. told is false if the broker does not say whether topics are hidden.
func topicsInMetadata(kresp kmsg.Response) (topics kadm.TopicDetails, hidden, told bool) {
	resp := kresp.(*kmsg.MetadataResponse)
	topics = kadm.TopicDetails{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		d := kadm.TopicDetail{Topic: *t.Topic, ID: t.TopicID, IsInternal: t.IsInternal, Partitions: kadm.PartitionDetails{}, Err: kerr.ErrorForCode(t.ErrorCode)}
		for _, p := range t.Partitions {
			d.Partitions[p.Partition] = kadm.PartitionDetail{
				Topic: d.Topic, Partition: p.Partition, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
				Replicas: p.Replicas, ISR: p.ISR, OfflineReplicas: p.OfflineReplicas, Err: kerr.ErrorForCode(p.ErrorCode),
			}
		}
		topics[d.Topic] = d
	}
	hidden, told = queuewire.TopicsHidden(&resp.UnknownTags)
	return topics, hidden, told
}

// hiddenOnDisks is for Apache Kafka, which does not report whether it hides topics. ACLs do not filter the list of
// what is on its disks.
func (c *Client) hiddenOnDisks(ctx context.Context, seen kadm.TopicDetails) (bool, error) {
	asking, cancel := context.WithTimeout(ctx, min(askTimeout, c.options.Timeout/4))
	defer cancel()
	dirs, err := c.Admin.DescribeAllLogDirs(asking, nil)
	if err != nil && len(dirs) == 0 { // otherwise the nodes that answer are enough
		return false, err
	}
	var unseen []string
	dirs.Each(func(dir kadm.DescribedLogDir) {
		for name := range dir.Topics {
			if !seen.Has(name) {
				unseen = append(unseen, name)
			}
		}
	})
	if len(unseen) == 0 {
		return false, nil
	}
	_, err = c.Admin.ListTopicsWithInternal(ctx, unique(unseen)...) // they may also be new, or just deleted
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return true, nil
	}
	return false, err
}
