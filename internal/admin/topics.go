package admin

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// ListedTopic is a line of `topic list`.
type ListedTopic struct {
	Name       string `json:"name"`
	ID         string `json:"id,omitempty"`
	Internal   bool   `json:"internal"`
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"`
	Offline    int    `json:"partitions_without_leader"`
	Under      int    `json:"partitions_under_replicated"`
	Error      string `json:"error,omitempty"`
}

func (t *ListedTopic) Status() string {
	var parts []string
	if t.Error != "" {
		parts = append(parts, t.Error)
	}
	if t.Offline > 0 {
		parts = append(parts, strconv.Itoa(t.Offline)+" without a leader")
	}
	if t.Under > 0 {
		parts = append(parts, strconv.Itoa(t.Under)+" under-replicated")
	}
	if t.Internal {
		parts = append(parts, "internal")
	}
	if len(parts) == 0 {
		return "ok"
	}
	return strings.Join(parts, ", ")
}

// Matches reports whether a name matches a pattern, as those of files do, or is the pattern.
func Matches(pattern, name string) bool {
	match, _ := path.Match(pattern, name)
	return match || name == pattern
}

// ListTopics finds the topics that match a pattern, sorted by name. An internal topic is
// found if its full name is given.
func ListTopics(ctx context.Context, c *Client, pattern string, internal bool) ([]ListedTopic, error) {
	topics, err := c.Admin.ListTopicsWithInternal(ctx)
	if err != nil {
		return nil, c.Explain(ctx, "list topics", err)
	}
	list := []ListedTopic{}
	for _, t := range topics.Sorted() {
		if !Matches(pattern, t.Topic) {
			continue
		}
		if t.IsInternal && !internal && pattern != t.Topic {
			continue
		}
		l := ListedTopic{Name: t.Topic, Internal: t.IsInternal, Partitions: len(t.Partitions), Replicas: t.Partitions.NumReplicas()}
		if t.ID != (kadm.TopicID{}) {
			l.ID = topicID(t.ID)
		}
		if t.Err != nil {
			l.Error = ProtocolText(t.Err, "")
		}
		for _, p := range t.Partitions {
			if p.Leader < 0 || isLeaderOffline(p) {
				l.Offline++
			}
			if len(p.ISR) < len(p.Replicas) {
				l.Under++
			}
		}
		list = append(list, l)
	}
	return list, nil
}

// CreatedTopic is a line of what `topic create` tells.
type CreatedTopic struct {
	Name       string `json:"name"`
	Result     string `json:"result"` // created, exists or valid
	Partitions int32  `json:"partitions,omitempty"`
	Replicas   int16  `json:"replicas,omitempty"`
	ID         string `json:"id,omitempty"`
}

// NewTopics describes topics to create. All get the same settings.
type NewTopics struct {
	Names        []string
	Partitions   int32 // -1: the broker's choice
	Replicas     int16 // -1: the broker's choice
	Configs      map[string]*string
	IfNotExists  bool // it is no failure if one exists
	ValidateOnly bool // only ask whether they would be created
}

// CreateTopics creates topics.
func CreateTopics(ctx context.Context, c *Client, t NewTopics) ([]CreatedTopic, Failures, error) {
	create := c.Admin.CreateTopics
	if t.ValidateOnly {
		create = c.Admin.ValidateCreateTopics
	}
	responses, err := create(ctx, t.Partitions, t.Replicas, t.Configs, t.Names...)
	if err != nil {
		return nil, nil, c.Explain(ctx, "create topics", err)
	}
	var failures Failures
	results := []CreatedTopic{}
	for _, name := range t.Names {
		r, ok := responses[name]
		switch {
		case !ok:
			failures.add(fmt.Errorf("topic %q: it is missing from the broker's response", name))
		case errors.Is(r.Err, kerr.TopicAlreadyExists) && t.IfNotExists:
			results = append(results, CreatedTopic{Name: name, Result: "exists"})
		case r.Err != nil:
			failures.add(TopicError(name, r.Err, r.ErrMessage))
		default:
			created := CreatedTopic{Name: name, Result: "created", Partitions: max(0, r.NumPartitions), Replicas: max(0, r.ReplicationFactor)}
			if t.ValidateOnly {
				created.Result = "valid"
			} else if r.ID != (kadm.TopicID{}) {
				created.ID = topicID(r.ID)
			}
			results = append(results, created)
		}
	}
	return results, failures, nil
}

// DeletedTopic is a line of what `topic delete` tells.
type DeletedTopic struct {
	Name       string  `json:"name"`
	Result     string  `json:"result"`               // deleted, missing, or would be deleted
	Partitions int     `json:"partitions,omitempty"` // with --dry-run, like the rest
	Records    *int64  `json:"records,omitempty"`
	Bytes      *int64  `json:"bytes,omitempty"`
	Queues     []Queue `json:"queues,omitempty"` // that are left without a topic
}

// WouldDelete is the result of --dry-run.
const WouldDelete = "would be deleted"

// DeleteTopics deletes topics with all their records.
func DeleteTopics(ctx context.Context, c *Client, names []string, ifExists bool) ([]DeletedTopic, Failures, error) {
	responses, err := c.Admin.DeleteTopics(ctx, names...)
	if err != nil {
		return nil, nil, c.Explain(ctx, "delete topics", err)
	}
	var failures Failures
	results := []DeletedTopic{}
	for _, name := range names {
		r, ok := responses[name]
		switch {
		case !ok:
			failures.add(fmt.Errorf("topic %q: it is missing from the broker's response", name))
		case errors.Is(r.Err, kerr.UnknownTopicOrPartition) && ifExists:
			results = append(results, DeletedTopic{Name: name, Result: "missing"})
		case errors.Is(r.Err, kerr.UnknownTopicOrPartition):
			failures.add(missingTopic(name))
		case r.Err != nil:
			failures.add(TopicError(name, r.Err, r.ErrMessage))
		default:
			results = append(results, DeletedTopic{Name: name, Result: "deleted"})
		}
	}
	return results, failures, nil
}

// PreviewDeleteTopics returns the topics that a deletion would remove, with their contents.
func PreviewDeleteTopics(ctx context.Context, c *Client, names []string, ifExists bool) (affected []DeletedTopic, failures Failures, err error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, failures, c.Explain(ctx, "look at the topics", err)
	}
	var found []string
	for _, name := range names {
		t, ok := details[name]
		switch {
		case ok && t.Err == nil:
			found = append(found, name)
		case ok && !errors.Is(t.Err, kerr.UnknownTopicOrPartition):
			failures.add(TopicError(name, t.Err, ""))
		case !ifExists:
			failures.add(missingTopic(name))
		}
	}
	if len(found) == 0 {
		return nil, failures, nil
	}
	contents, err := measureTopics(ctx, c, details, found)
	if err != nil {
		return nil, failures, err
	}
	for _, name := range found {
		affected = append(affected, DeletedTopic{Name: name, Result: WouldDelete, Partitions: len(details[name].Partitions), Records: contents[name].Records, Bytes: contents[name].Bytes})
	}
	return affected, failures, nil
}

// TopicContents is how much a topic has. What is not known of all its partitions is nil.
type TopicContents struct {
	Records *int64 // offsets: a topic with transactions or compaction has fewer records
	Bytes   *int64 // on the disks of the leaders
}

// Contents returns the sums of the topic's partitions.
func (t *DescribedTopic) Contents() TopicContents {
	sum := TopicContents{new(int64), new(int64)}
	for i := range t.Partitions {
		p := &t.Partitions[i]
		if p.Size != nil && sum.Bytes != nil {
			*sum.Bytes += *p.Size
		} else {
			sum.Bytes = nil
		}
		if p.Start != nil && p.End != nil && sum.Records != nil {
			*sum.Records += *p.End - *p.Start
		} else {
			sum.Records = nil
		}
	}
	return sum
}

// MeasureTopics returns how much some topics have.
func MeasureTopics(ctx context.Context, c *Client, names ...string) (map[string]TopicContents, error) {
	if len(names) == 0 {
		return nil, nil
	}
	details, err := c.Admin.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, c.Explain(ctx, "look at the topics", err)
	}
	return measureTopics(ctx, c, details, names)
}

func measureTopics(ctx context.Context, c *Client, details kadm.TopicDetails, names []string) (map[string]TopicContents, error) {
	starts, ends, err := listLogs(ctx, c, names)
	if err != nil {
		return nil, err
	}
	sizes := leaderSizes(ctx, c, details, names)
	contents := make(map[string]TopicContents, len(names))
	for _, name := range names {
		var t DescribedTopic
		for p := range details[name].Partitions {
			d := DescribedPartition{Start: offsetOf(starts, name, p), End: offsetOf(ends, name, p)}
			if size, known := sizes[TopicPartition{name, p}]; known {
				d.Size = &size
			}
			t.Partitions = append(t.Partitions, d)
		}
		contents[name] = t.Contents()
	}
	return contents, nil
}
