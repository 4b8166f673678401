package client

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// A failed lookup costs a job an attempt, so a broker that is down or silent must not be the only one that is asked.
const (
	ancestryTries   = 6
	ancestryTimeout = 3 * time.Second
)

// ancestries caches from which topics a topic was mirrored. That cannot change once the topic has a record.
type ancestries struct {
	byTopicID sync.Map // of *ancestry, which is nil for a topic that never was a mirror
}

// mirrorCallTag and ancestry repeat a part of package mirrorwire, which would link the broker's protocol code.
const mirrorCallTag = 10030

// ancestry is the part of a mirror's state that says where its records came from.
type ancestry struct {
	ID             [16]byte   `json:"id"`
	Source         ancestor   `json:"source"`
	SourceAncestry []ancestor `json:"source_ancestry"`
	PromotedAt     []int64    `json:"promoted_at"` // nil while the topic is a mirror
}

type ancestor struct {
	Topic [16]byte `json:"topic"`
}

// of returns the topics that may have had a message. a may be nil.
func (a *ancestry) of(m *Message) []ancestor {
	if a == nil || a.PromotedAt != nil && (int(m.Partition) >= len(a.PromotedAt) || m.Offset >= a.PromotedAt[m.Partition]) {
		return nil
	}
	return append([]ancestor{a.Source}, a.SourceAncestry...)
}

// topicIDs returns the id of the message's topic, followed by those of the topics from which the message was mirrored.
func (m *Message) topicIDs(ctx context.Context) ([][16]byte, error) {
	if m.in == nil || m.in.source.topicID() == [16]byte{} {
		return [][16]byte{{}}, nil
	}
	own := m.in.source.topicID()
	ancestry, err := m.in.source.owner().ancestryOf(ctx, m.Topic, own)
	if err != nil {
		return nil, fmt.Errorf("ask whether topic %s was a mirror: %w", m.Topic, err)
	}
	ids := [][16]byte{own}
	for _, ancestor := range ancestry.of(m) {
		ids = append(ids, ancestor.Topic)
	}
	return ids, nil
}

func (c *Client) ancestryOf(ctx context.Context, topic string, id [16]byte) (*ancestry, error) {
	for try := 1; ; try++ {
		if known, found := c.ancestries.byTopicID.Load(id); found {
			return known.(*ancestry), nil
		}
		ancestry, err := c.askAncestry(ctx, topic, id)
		if err == nil || c.lacksDescribeCluster(ctx) {
			c.ancestries.byTopicID.Store(id, ancestry)
			return ancestry, nil
		}
		if try == ancestryTries || !wait.For(ctx, retries.Pause(try)) {
			return nil, err
		}
	}
}

func (c *Client) askAncestry(ctx context.Context, topic string, id [16]byte) (*ancestry, error) {
	ctx, cancel := context.WithTimeout(ctx, ancestryTimeout)
	defer cancel()
	req := kmsg.NewPtrDescribeClusterRequest()
	req.UnknownTags.Set(mirrorCallTag, kbin.AppendCompactBytes(nil, fmt.Appendf(nil, `{"list":{"topic":%q}}`, topic)))
	resp, err := req.RequestWith(ctx, c.producer)
	if err != nil {
		return nil, err
	}
	text := queuewire.TagValue(&resp.UnknownTags, mirrorCallTag)
	if text == nil { // Apache Kafka has no mirrors
		return nil, nil
	}
	var answer struct {
		Failure *queuewire.Failure `json:"error"`
		Mirrors []ancestry         `json:"mirrors"`
	}
	switch err := json.Unmarshal(text, &answer); {
	case err != nil:
		return nil, err
	case answer.Failure != nil:
		return nil, answer.Failure
	case len(answer.Mirrors) == 1 && answer.Mirrors[0].ID == id:
		return &answer.Mirrors[0], nil
	}
	return nil, nil
}

// lacksDescribeCluster reports whether the brokers are known not to serve the request that carries calls about mirrors.
func (c *Client) lacksDescribeCluster(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, ancestryTimeout)
	defer cancel()
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.producer)
	return err == nil && resp.ErrorCode == 0 && !kversion.FromApiVersionsResponse(resp).HasKey(kmsg.DescribeCluster.Int16())
}
