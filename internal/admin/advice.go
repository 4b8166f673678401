package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// errNoAdvice says that a broker does not know the question.
var errNoAdvice = errors.New("its coordinator does not provide scaling advice (Fanfold 0.5 or later is required)")

// AdviseGroups returns how many consumers groups need, in the order of the names.
func AdviseGroups(ctx context.Context, c *Client, names []string) ([]advice.Advice, Failures, error) {
	names = unique(names)
	if len(names) == 0 {
		return []advice.Advice{}, nil, nil
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	for _, name := range names {
		g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
		g.GroupID, g.Topics = name, []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{}
		queuewire.Advise(&g.UnknownTags)
		req.Groups = append(req.Groups, g)
	}
	served, err := c.servedKeys(ctx)
	if err != nil {
		return nil, nil, err
	}
	if !served[int16(kmsg.DescribeShareGroupOffsets)] {
		return nil, nil, errors.New("these brokers do not provide scaling advice (Fanfold 0.5 or later is required)")
	}
	resp, err := req.RequestWith(ctx, reading{c})
	if err != nil {
		return nil, nil, c.Explain(ctx, "ask for advice", err)
	}
	found, failed := map[string]advice.Advice{}, map[string]error{}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		a, err := adviceOf(g)
		if err != nil {
			failed[g.GroupID] = err
			continue
		}
		found[g.GroupID] = a
	}
	all, failures := []advice.Advice{}, Failures(nil)
	for _, name := range names {
		if a, ok := found[name]; ok {
			all = append(all, a)
			continue
		}
		failures.add(cmp.Or(failed[name], GroupError(name, errors.New("it is missing from the broker's response"), "")))
	}
	return all, failures, nil
}

// GroupFinding says what is wrong with a consumer group.
type GroupFinding struct {
	Kind jobs.Kind `json:"kind"`
	What string    `json:"what"`
	Fix  string    `json:"fix,omitempty"`
}

// AddFindings gives consumer groups the finding and the time lag of their scaling advice. Groups without advice stay
// unchanged, as on Apache Kafka.
func AddFindings(ctx context.Context, c *Client, groups ...*Group) {
	behind := map[string]*Group{}
	for _, g := range groups {
		if g.Type != TypeShare && g.Lag > 0 {
			behind[g.Name] = g
		}
	}
	all, _, _ := AdviseGroups(ctx, c, slices.Sorted(maps.Keys(behind)))
	for i := range all {
		g := behind[all[i].Group]
		if f, ok := jobs.GroupFinding(&all[i]); ok {
			g.Finding = &GroupFinding{Kind: f.Kind, What: f.What, Fix: f.GroupRemedy()}
		}
		if !all[i].Incomplete {
			g.AdvisedLagMillis = int64(all[i].Oldest * 1000)
		}
	}
}

func adviceOf(g *kmsg.DescribeShareGroupOffsetsResponseGroup) (a advice.Advice, err error) {
	if err := kerr.ErrorForCode(g.ErrorCode); err != nil {
		return a, GroupError(g.GroupID, err, orEmpty(g.ErrorMessage))
	}
	text := queuewire.AdviceOf(&g.UnknownTags)
	if text == nil {
		return a, GroupError(g.GroupID, errNoAdvice, "")
	}
	if err := json.Unmarshal(text, &a); err != nil {
		return a, fmt.Errorf("group %q: the advice cannot be read: %w", g.GroupID, err)
	}
	return a, nil
}

// AdviseQueues is AdviseGroups for the groups of queues.
func AdviseQueues(ctx context.Context, c *Client, queues []Queue) ([]advice.Advice, Failures, error) {
	var names []string
	for _, q := range queues {
		names = append(names, q.Group)
	}
	all, failures, err := AdviseGroups(ctx, c, names)
	var missing *NoSuchGroupError
	if len(queues) != 1 || err != nil {
		return all, failures, err
	}
	q := queues[0]
	if len(failures) == 1 && errors.As(failures[0], &missing) ||
		len(all) == 1 && (all[0].Type != TypeShare || len(all[0].Topics) > 0 && !slices.Contains(all[0].Topics, q.Topic)) {
		_, err := FindQueue(ctx, c, q) // it says what there is instead
		if err == nil && len(all) == 1 {
			all[0].Text = fmt.Sprintf("This advice excludes topic %s, which is paused or has no consumers. %s", q.Topic, all[0].Text)
		}
		return all, failures, err
	}
	return all, failures, nil
}
