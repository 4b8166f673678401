package admin

import (
	"context"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// TopicIDs returns the ids of topics as one text, for SameTopics.
func TopicIDs(ctx context.Context, c *Client, names ...string) (string, error) {
	var ids []string
	for _, name := range unique(names) {
		t, err := LookUpTopic(ctx, c, name)
		if err != nil {
			return "", err
		}
		ids = append(ids, queuewire.TopicIDText(t.ID))
	}
	return strings.Join(ids, "."), nil
}

// SameTopics returns an error unless TopicIDs still returns ids. Empty ids fit all topics.
func SameTopics(ctx context.Context, c *Client, ids string, names ...string) error {
	if ids == "" {
		return nil
	}
	now, err := TopicIDs(ctx, c, names...)
	if err == nil && now != ids {
		return jobs.ErrOtherTopic
	}
	return err
}
