package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
)

// deleteWithKafkaRequests deletes a queue in steps: its group, perhaps its topics, and its configs. The configs
// go last, because they say that the queue exists. So a deletion that was interrupted can be repeated.
func deleteWithKafkaRequests(ctx context.Context, c *Client, how queuewire.Delete) (*queuewire.Deleted, error) {
	q, withTopics, d := how.Queue, how.Topics != queuewire.KeepTopics, &queuewire.Deleted{}
	told, err := onlyQueueOfGroup(ctx, c, q, withTopics)
	if err != nil {
		return nil, err
	}
	s, err := jobs.StateOf(&told.Described)
	if err != nil {
		return nil, err
	}
	if s.Ready != nil {
		d.Counts = &queuewire.Counts{Ready: *s.Ready, Locked: *s.Locked, Delayed: *s.Delayed, Blocked: *s.Blocked}
	}
	configs, err := groupConfigs(ctx, c, q.Group)
	if err != nil {
		return nil, err
	}
	of := topicDeletion{Deletion: queuewire.Deletion{Topic: q.Topic, Group: q.Group, DeadTopic: configs[q.Group].OwnDeadTopic()}}
	topics, groups := of.Topics(), []string{q.Group}
	if withTopics {
		groups = append(groups, topics[1:]...) // the dead letters are a queue too
		if err := of.checkUnused(ctx, c); err != nil {
			return nil, err
		}
	}
	// What would refuse the deletion does so before anything is gone.
	if _, failures, err := PreviewDeleteGroups(ctx, c, groups, true); err != nil || len(failures) > 0 {
		return nil, cmp.Or(err, errors.Join(failures...))
	}
	if err := mayDeleteGroups(ctx, c, groups); err != nil {
		return nil, err
	}
	if !withTopics {
		d.Kept = topics
	} else if d.Topics, err = of.identify(ctx, c); err != nil {
		return nil, err
	}
	if how.DryRun {
		return d, nil
	}
	if _, failures, err := DeleteGroups(ctx, c, groups, true); err != nil || len(failures) > 0 {
		return nil, cmp.Or(err, errors.Join(failures...))
	}
	if withTopics {
		if err := of.run(ctx, c, d.Topics); err != nil {
			return d, err
		}
	}
	return d, deleteConfigs(ctx, c, groups, !withTopics)
}

// onlyQueueOfGroup returns a queue, or an error if its group has other queues.
func onlyQueueOfGroup(ctx context.Context, c *Client, q Queue, withTopics bool) (none groupQueue, _ error) {
	found, err := lookAtGroups(ctx, c, false, q.Group)
	exists := len(found[q].Partitions) > 0
	if err == nil && len(found) == 0 {
		exists, err = hasQueueConfigs(ctx, c, q, withTopics)
	}
	switch {
	case err != nil:
		return none, err
	case !exists:
		return none, missingQueue(ctx, c, q, found)
	case len(found) > 1:
		err := fmt.Errorf("deleting group %q would delete all of %s; nothing was deleted", q.Group, joinQueues(slices.Collect(maps.Keys(found)), Queue.String))
		return none, hinted(err, "; these brokers can only delete them all, with: fanfold group delete "+q.Group, "")
	}
	return found[q], refuseHiddenTopics(ctx, c, q, found[q])
}

// hasQueueConfigs reports whether the configs of a group say that it is this queue. They do after a creation
// or a deletion that was interrupted, although the group has not begun with the topic.
//
// Only the default name of the dead-letter topic says which topic the group is for. withTopics refuses a
// name that is the default of another topic, because those dead letters would be deleted.
func hasQueueConfigs(ctx context.Context, c *Client, q Queue, withTopics bool) (bool, error) {
	configs, err := groupConfigs(ctx, c, q.Group)
	reset := configs[q.Group].Find(setting.Reset)
	if reset == nil || reset.Source != int8(kmsg.ConfigSourceGroupConfig) || orEmpty(reset.Value) == setting.ResetDeleted {
		return false, err
	}
	prefix, err := queuemake.DeadPrefix(ctx, explaining{c})
	if err != nil {
		return false, err
	}
	topic := strings.TrimPrefix(configs[q.Group].OwnDeadTopic(), prefix)
	switch {
	case topic == q.Topic:
		return true, nil
	case q.Group != q.Topic:
		return false, nil
	case topic == "" || !withTopics:
		return true, nil
	}
	if _, err = LookUpTopic(ctx, c, topic); errors.Is(CodeOf(err), ErrNoSuchTopic) {
		return true, nil
	}
	return false, err
}

// mayDeleteGroups returns an error that names a missing right to delete one of the groups or its configs.
func mayDeleteGroups(ctx context.Context, c *Client, groups []string) error {
	req := kmsg.NewPtrShareGroupDescribeRequest()
	req.GroupIDs, req.IncludeAuthorizedOperations = groups, true
	resp, err := req.RequestWith(ctx, reading{c})
	if err != nil {
		return c.Explain(ctx, "describe share groups", err)
	}
	for i := range resp.Groups {
		if g := &resp.Groups[i]; g.ErrorCode == 0 && lacks(g.AuthorizedOperations, kmsg.ACLOperationDelete) {
			return Denied(kerr.GroupAuthorizationFailed, "delete group "+g.GroupID)
		}
	}
	for _, group := range groups {
		if err := alterGroupConfigs(ctx, c, group, map[string]string{setting.Reset: "latest"}, true); errors.Is(CodeOf(err), kerr.GroupAuthorizationFailed) {
			return err
		}
	}
	return nil
}

// refuseHiddenTopics refuses to delete a group that works on topics which the user cannot see.
func refuseHiddenTopics(ctx context.Context, c *Client, q Queue, told groupQueue) error {
	hidden := told.access.HiddenTopics
	if len(told.Partitions) == 0 {
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: q.Group}}
		resp, err := req.RequestWith(ctx, reading{c})
		if err != nil {
			return c.Explain(ctx, "look at share groups", err)
		}
		hidden = len(resp.Groups) == 1 && queuewire.GroupAccessOf(&resp.Groups[0].UnknownTags).HiddenTopics
	}
	if hidden {
		return Denied(kerr.TopicAuthorizationFailed, fmt.Sprintf("describe all topics of group %s, which works on one that you cannot see; nothing was deleted", q.Group))
	}
	return nil
}

// deleteConfigs deletes the groups' own configs, those of the first one last, so that a new group of that
// name begins without them. If the finished jobs stay, a worker that starts later must not run them again.
func deleteConfigs(ctx context.Context, c *Client, groups []string, jobsStay bool) error {
	configs, err := groupConfigs(ctx, c, groups...)
	if err != nil {
		return err
	}
	for _, group := range slices.Backward(groups) {
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		if jobsStay {
			config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
			config.Name, config.Value = setting.Reset, new(setting.ResetDeleted)
			r.Configs = append(r.Configs, config)
		}
		for i := range configs[group] {
			if own := &configs[group][i]; own.Source == int8(kmsg.ConfigSourceGroupConfig) && (own.Name != setting.Reset || !jobsStay) {
				config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
				config.Name, config.Op = own.Name, kmsg.IncrementalAlterConfigOpDelete
				r.Configs = append(r.Configs, config)
			}
		}
		if err := changeGroupConfigs(ctx, c, group, r, false); err != nil {
			return err
		}
	}
	return nil
}
