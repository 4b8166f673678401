package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// topicDeletion deletes the topics of a queue. Only a broker sees all groups, so it decides whether
// another queue needs them: once before anything is deleted, and again when it deletes them.
type topicDeletion struct {
	queuewire.Deletion
}

// checkUnused returns an error if another queue needs one of the topics.
func (d *topicDeletion) checkUnused(ctx context.Context, c *Client) error {
	answers, err := d.send(ctx, c, nil)
	switch {
	case err != nil:
		return err
	case len(answers) == 0:
		return d.checkListed(ctx, c)
	case answers[0].ErrorCode != 0:
		return withCode(kerr.ErrorForCode(answers[0].ErrorCode), fmt.Errorf("%s; nothing was deleted", orEmpty(answers[0].ErrorMessage)))
	}
	return nil
}

// checkListed is checkUnused for Apache Kafka, which does not check. It lists all groups only to a user who may
// describe the cluster.
func (d *topicDeletion) checkListed(ctx context.Context, c *Client) error {
	if may, err := mayDescribeCluster(ctx, c); err != nil {
		return err
	} else if !may {
		return Denied(kerr.ClusterAuthorizationFailed, "describe the cluster, because these brokers may hide other groups of topic "+d.Topic+"; nothing was deleted")
	}
	queues, err := listQueues(ctx, c, groupsOf(d.Topics()...))
	for i := range queues {
		s := &queues[i]
		if s.ConfigsDenied != nil { // its dead letters may be in one of the topics
			return s.ConfigsDenied
		}
		if harm := d.Harms(s.Group, s.Topic, s.AllConfigs.Value(setting.DeadLetters)); harm != "" {
			return fmt.Errorf("share group %q %s; nothing was deleted", s.Group, harm)
		}
	}
	return err
}

// identify finds the ids of the topics, so that run cannot hit a later topic of the same name. Its error
// names a missing right to delete one.
func (d *topicDeletion) identify(ctx context.Context, c *Client) (topics []queuewire.Topic, _ error) {
	resp, err := c.askAny(ctx, askTopicRights(d.Topics())) // the broker that has caught up for checkUnused
	if err != nil {
		return nil, c.Explain(ctx, "look at the topics", err)
	}
	ids := map[string][16]byte{}
	for _, t := range resp.(*kmsg.MetadataResponse).Topics {
		name, err := orEmpty(t.Topic), kerr.ErrorForCode(t.ErrorCode)
		switch {
		case errors.Is(err, kerr.TopicAuthorizationFailed), err == nil && lacks(t.AuthorizedOperations, kmsg.ACLOperationDelete):
			return nil, Denied(kerr.TopicAuthorizationFailed, "delete topic "+name)
		case err == nil:
			ids[name] = t.TopicID
		case !errors.Is(err, kerr.UnknownTopicOrPartition):
			return nil, TopicError(name, err, "")
		}
	}
	for _, name := range d.Topics() {
		topics = append(topics, queuewire.Topic{Name: name, ID: ids[name]})
	}
	return topics, nil
}

// run deletes the topics that identify has found.
func (d *topicDeletion) run(ctx context.Context, c *Client, topics []queuewire.Topic) error {
	topics = slices.DeleteFunc(slices.Clone(topics), func(t queuewire.Topic) bool { return t.ID == [16]byte{} })
	var asked []kmsg.DeleteTopicsRequestTopic
	for _, t := range topics {
		asked = append(asked, kmsg.DeleteTopicsRequestTopic{TopicID: t.ID})
	}
	answers, err := d.send(ctx, c, asked)
	if err != nil {
		return err
	}
	for _, t := range topics {
		at := slices.IndexFunc(answers, func(a kmsg.DeleteTopicsResponseTopic) bool { return a.TopicID == t.ID })
		if at < 0 {
			return fmt.Errorf("topic %q: it is missing from the broker's response", t.Name)
		}
		if err := kerr.ErrorForCode(answers[at].ErrorCode); err != nil && !errors.Is(err, kerr.UnknownTopicID) {
			return TopicError(t.Name, err, orEmpty(answers[at].ErrorMessage))
		}
	}
	return nil
}

func (d *topicDeletion) send(ctx context.Context, c *Client, topics []kmsg.DeleteTopicsRequestTopic) ([]kmsg.DeleteTopicsResponseTopic, error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics = topics
	d.Set(&req.UnknownTags)
	resp, err := c.change(ctx, req)
	if err != nil {
		return nil, c.Explain(ctx, "delete topics", err)
	}
	return resp.(*kmsg.DeleteTopicsResponse).Topics, nil
}
