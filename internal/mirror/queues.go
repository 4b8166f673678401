package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// The interval between reads of queue configs grows with the number of queues, up to a limit. With only a few
	// queues, they are read in every round.
	configsIntervalPerQueue = 20 * time.Millisecond
	longestConfigsInterval  = time.Minute
)

// queueConfigs caches the configs of one source queue.
type queueConfigs struct {
	// own holds the explicitly set configs. It is nil until they have been read.
	own map[string]string
	// deadLetters lists the topics that receive the queue's dead letters.
	deadLetters []string
	// err is the error of the last read. An ACL denial does not count as an error.
	err error
	// due is when the configs are read again.
	due time.Time
}

func replacesJobs(q mirrorwire.Queue) bool {
	_, set := q.Configs[setting.ReplaceWaiting]
	return set
}

// findQueues adds the queues of some share groups of the source.
func (m *Mirror) findQueues(ctx context.Context, r *readers, groups []admin.ListedGroup) {
	var ends map[string]topicOffsets
	if len(groups) > 0 { // read the end offsets first, so that a lag of 0 covers all records below them
		ends = m.source.offsets(ctx, stableEnd, slices.Collect(maps.Keys(r.topics)))
	}
	for some := range slices.Chunk(groups, groupsPerBatch) {
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		for _, g := range some {
			group := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: g.Name}
			// Otherwise the broker waits for a missing leader, which also delays the later requests on this connection.
			queuewire.AcceptPartial(&group.UnknownTags)
			req.Groups = append(req.Groups, group)
		}
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		shards := m.source.RequestSharded(asking, req) // a group that is hidden must not hide the others
		cancel()
		for _, shard := range shards {
			if shard.Err != nil {
				for _, g := range shard.Req.(*kmsg.DescribeShareGroupOffsetsRequest).Groups {
					r.recordReadError(g.GroupID, shard.Err)
				}
				continue
			}
			resp := shard.Resp.(*kmsg.DescribeShareGroupOffsetsResponse)
			for i := range resp.Groups {
				m.addQueues(r, &resp.Groups[i], ends)
			}
		}
	}
	for _, queues := range r.queues {
		slices.SortFunc(queues, func(a, b mirrorwire.Queue) int { return cmp.Compare(a.Group, b.Group) })
	}
}

func (m *Mirror) addQueues(r *readers, g *kmsg.DescribeShareGroupOffsetsResponseGroup, ends map[string]topicOffsets) {
	if err := kerr.ErrorForCode(g.ErrorCode); err != nil {
		r.recordReadError(g.GroupID, err)
		return
	}
	source := m.source.layout.Load()
	for i := range g.Topics {
		t := &g.Topics[i]
		if !r.topics[t.Topic] || source.topics[t.Topic] == nil {
			continue
		}
		q, err := queueOf(g.GroupID, t, len(source.topics[t.Topic].leaders), ends[t.Topic])
		key := admin.Queue{Topic: t.Topic, Group: g.GroupID}
		if err == nil {
			r.sourceStarts[key] = q.Starts
		} else { // a partition's error concerns only its own topic
			q.Unfinished = -1
			r.stateFailures[t.Topic] = fmt.Errorf("the source cannot report the position of %s: %s", key, admin.ProtocolText(err, ""))
		}
		r.queues[t.Topic] = append(r.queues[t.Topic], q)
	}
}

func queueOf(group string, t *kmsg.DescribeShareGroupOffsetsResponseGroupTopic, partitions int, ends topicOffsets) (mirrorwire.Queue, error) {
	q := mirrorwire.Queue{Group: group, Starts: slices.Repeat([]int64{-1}, partitions)}
	for _, p := range t.Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return q, err
		}
		if p.Partition < 0 || int(p.Partition) >= partitions || p.StartOffset < 0 {
			continue
		}
		q.Starts[p.Partition] = p.StartOffset
		if p.Lag == 0 { // Kafka's start offset can lag behind finished jobs
			q.Starts[p.Partition] = max(p.StartOffset, ends.of(int(p.Partition)))
		}
		if p.Lag < 0 || q.Unfinished < 0 {
			q.Unfinished = -1
		} else {
			q.Unfinished += p.Lag
		}
	}
	return q, nil
}

// addQueueConfigs gives the queues their configs, and reads those that are due.
func (m *Mirror) addQueueConfigs(ctx context.Context, f *topicSet, r *readers) {
	type entry struct {
		admin.Queue
		report  *mirrorwire.Queue
		configs queueConfigs
	}
	var all []*entry
	for topic, queues := range r.queues {
		for i := range queues {
			q := admin.Queue{Topic: topic, Group: queues[i].Group}
			all = append(all, &entry{q, &queues[i], m.syncer.queues[q]})
		}
	}
	interval := min(time.Duration(len(all))*configsIntervalPerQueue, longestConfigsInterval)
	down := m.source.failure.Load() != nil
	wait.Each(all, groupsPerBatch, func(e *entry) error {
		if e.Group != "" && !time.Now().Before(e.configs.due) && (!down || e.configs.own == nil) {
			e.configs = m.readQueueConfigs(ctx, e.Queue, e.configs, interval)
		}
		return nil
	})
	m.syncer.queues = make(map[admin.Queue]queueConfigs, len(all))
	for _, e := range all {
		m.syncer.queues[e.Queue] = e.configs
		if e.configs.own != nil {
			e.report.Configs = e.configs.own
		} else if e.configs.err != nil {
			e.report.Configs = reportedConfigs(f.mirrors[e.Topic], e.Group)
		}
	}
}

// reportedConfigs returns a queue's configs from the last stored report, or nil.
func reportedConfigs(mirror *mirrorwire.Mirror, group string) map[string]string {
	for _, q := range mirror.Progress.Queues {
		if q.Group == group {
			return q.Configs
		}
	}
	return nil
}

// readQueueConfigs reads a queue's configs from the source, and keeps the previous configs if that fails.
func (m *Mirror) readQueueConfigs(ctx context.Context, q admin.Queue, last queueConfigs, interval time.Duration) queueConfigs {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	own, err := admin.OwnQueueConfigs(ctx, m.source.Client, q)
	if errors.Is(admin.CodeOf(err), kerr.GroupAuthorizationFailed) {
		m.logOnce("%s: its settings are not copied, so create it here before the promotion: %v", q, err)
		return queueConfigs{own: last.own, deadLetters: last.deadLetters, due: time.Now().Add(longestConfigsInterval)}
	}
	next := queueConfigs{own: own, deadLetters: last.deadLetters, due: time.Now().Add(interval)}
	routed := own[setting.DeadLettersTo] == setting.ToRouter // bindings change without a change of the configs
	if err == nil && (routed || !maps.Equal(own, last.own) || last.own == nil) {
		next.deadLetters, err = m.source.deadLetterTopics(ctx, q, own)
	}
	if err != nil {
		last.err = fmt.Errorf("read its settings: %w", err)
		return last
	}
	return next
}

// deadLetterTopics returns the topics that get the dead letters of a queue with these configs, or got them earlier.
func (c *cluster) deadLetterTopics(ctx context.Context, q admin.Queue, configs map[string]string) ([]string, error) {
	facts, err := c.Cluster().Facts(ctx, q, jobs.Want{RoutedTo: true})
	if err != nil {
		return nil, err
	}
	topics := slices.Concat(facts.RoutedTo, facts.FormerTargets)
	if configs[setting.DeadLettersTo] == setting.ToRouter {
		topics = append(topics, q.Topic) // an exchange may route a message back, and RoutedTo leaves that out
	} else if name := strings.TrimSpace(configs[setting.DeadLetters]); name != "" {
		topics = append(topics, name)
	}
	slices.Sort(topics)
	return slices.Compact(topics), nil
}

// movedQueue is a queue on its way to the target.
type movedQueue struct {
	admin.Queue
	source mirrorwire.Queue
}

// placeQueue initializes a mirror's queue from its copied state. A partition without copied state begins at its offset
// in starts.
func (c *cluster) placeQueue(ctx context.Context, q admin.Queue, starts []int64) error {
	t := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: q.Topic}
	for number, at := range starts {
		t.Partitions = append(t.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: int32(number), StartOffset: at})
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = q.Group
	req.Topics = append(req.Topics, t)
	mirrorwire.SetCopy(&req.UnknownTags)
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return c.explain(ctx, err)
	}
	permission := "read and delete group " + q.Group
	err = c.responseError(resp.ErrorCode, resp.ErrorMessage, permission)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			err = cmp.Or(err, c.responseError(p.ErrorCode, p.ErrorMessage, permission))
		}
	}
	return err
}
