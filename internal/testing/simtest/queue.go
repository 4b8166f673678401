package simtest

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// Topics whose records a share group works on, each with a dead-letter topic. Workers
// go on when nothing else is written any more, until the group has finished with all;
// then there may be nothing left to deliver, after a loss of power too.

const (
	lockTime = 2 * time.Second // of a delivery

	// headerAfter says how many milliseconds a record is held back.
	headerAfter = "fanfold.deliver.after"
)

// queues are two topics of jobs. What their groups do with records depends on the seed.
func queues(seed uint64) []*Topic {
	rng := randOf(seed, "queues")
	group := func(more map[string]string) map[string]string {
		configs := map[string]string{
			"share.auto.offset.reset":       "earliest",
			"share.record.lock.duration.ms": strconv.Itoa(int(lockTime / time.Millisecond)),
			"share.delivery.count.limit":    strconv.Itoa(2 + rng.IntN(5)),
		}
		for name, value := range more {
			configs[name] = value
		}
		return configs
	}
	later := map[string]string{"fanfold.delivery.delays": "true"}
	if rng.IntN(2) == 0 {
		later["fanfold.retry.backoff.ms"], later["fanfold.retry.backoff.max.ms"] = "100", "2000"
	}
	jobs := map[string]string{}
	if rng.IntN(2) == 0 {
		jobs["fanfold.delivery.order"] = "key"
	}
	return []*Topic{
		{Name: "jobs", Partitions: 2, Group: group(jobs), Configs: map[string]string{"segment.ms": "3600000"}},
		{Name: "later", Partitions: 1, Group: group(later), Configs: map[string]string{"segment.ms": "3000"}},
	}
}

func (t *Topic) group() string   { return cmp.Or(t.GroupName, "workers-"+t.Name) }
func (t *Topic) letters() string { return "dlq." + t.Name }

// delays tells whether records of the topic may be for a later time.
func (t *Topic) delays() bool { return t.Group["fanfold.delivery.delays"] == "true" }

// keyed tells whether records of the topic with one key are worked on in their order.
func (t *Topic) keyed() bool { return t.Group["fanfold.delivery.order"] == "key" }

// keyOf is the key of a record in a keyed or fair topic: one in eight has none.
func (t *Topic) keyOf(v history.Value) []byte {
	if !t.keyed() && !t.fair() || v.Seq()%8 == 0 {
		return nil
	}
	return fmt.Appendf(nil, "customer-%d", v.Seq()%40)
}

// queues are the topics that a share group works on.
func (w *workload) queues() (all []*Topic) {
	for _, t := range w.topics {
		if t.Group != nil {
			all = append(all, t)
		}
	}
	return all
}

// createQueue makes the group's dead-letter topic and sets its configs.
func (w *workload) createQueue(ctx context.Context, client *Client, t *Topic, factor int16) error {
	takes := map[string]string{"errors.deadletterqueue.group.enable": "true"}
	if err := client.CreateTopic(ctx, t.letters(), t.Partitions, factor, takes); err != nil {
		return err
	}
	return configureGroup(ctx, client, t, t.Group)
}

// configureGroup gives the group of a topic its dead-letter topic, and these configs.
func configureGroup(ctx context.Context, client *Client, t *Topic, configs map[string]string) error {
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeGroupConfig, t.group()
	set := func(name, value string) {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		c.Name, c.Value = name, &value
		resource.Configs = append(resource.Configs, c)
	}
	set("errors.deadletterqueue.topic.name", t.letters())
	for name, value := range configs {
		set(name, value)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.SetVersion(alterConfigsVersion)
	req.Resources = append(req.Resources, resource)
	for {
		resp, err := client.Ask(ctx, client.anyNode(), req, 2*askTimeout)
		if err == nil {
			if err = kerr.ErrorForCode(resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode); err == nil {
				return nil
			}
		}
		if !wait.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("configure %s: %w", t.group(), err)
		}
	}
}

// drain waits until the groups have finished with all records.
func (w *workload) drain(ctx context.Context) error {
	client := w.newClient()
	defer client.Close()
	for _, t := range w.queues() {
		for {
			left, err := w.left(ctx, client, t)
			if err == nil && left == 0 {
				break
			}
			if !wait.For(ctx, 100*time.Millisecond) {
				return fmt.Errorf("%s does not finish: %d records are left (%v)", t.group(), left, err)
			}
		}
	}
	w.cluster.trace("the queues are empty")
	return nil
}

// left is how many records a group has not finished with.
func (w *workload) left(ctx context.Context, client *Client, t *Topic) (left int64, err error) {
	partitions, err := describeShare(ctx, client, t, func(*kmsg.Tags) {})
	for i := range partitions {
		left += partitions[i].Lag
	}
	return left, err
}

// describeShare asks how far a group is in each partition. more adds tagged fields to the request.
func describeShare(ctx context.Context, client *Client, t *Topic, more func(*kmsg.Tags)) ([]kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, error) {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.SetVersion(describeShareOffsetsVersion)
	g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
	g.GroupID = t.group()
	asked := kmsg.NewDescribeShareGroupOffsetsRequestGroupTopic()
	asked.Topic = t.Name
	for number := range t.Partitions {
		asked.Partitions = append(asked.Partitions, number)
	}
	g.Topics = append(g.Topics, asked)
	more(&g.UnknownTags)
	req.Groups = append(req.Groups, g)
	resp, err := client.Ask(ctx, client.anyNode(), req, 2*askTimeout)
	if err != nil {
		return nil, err
	}
	got := resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		return nil, err
	}
	for _, p := range got.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return nil, err
		}
		if p.StartOffset < 0 {
			return nil, fmt.Errorf("the group has not begun with partition %d", p.Partition)
		}
	}
	return got.Topics[0].Partitions, nil
}

// checkQueues lets workers ask once more, when all is finished, and records the dead
// letters.
func (w *workload) checkQueues(ctx context.Context) error {
	asking, stop := context.WithTimeout(ctx, 2*lockTime)
	defer stop()
	var workers sync.WaitGroup
	w.startWorkers(asking, &workers)
	workers.Wait()
	for _, t := range w.queues() {
		if err := w.readLetters(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// readLetters records all dead letters of a topic.
func (w *workload) readLetters(ctx context.Context, t *Topic) error {
	client := w.newClient()
	defer client.Close()
	return w.readTopic(ctx, client, &Topic{Name: t.letters(), Partitions: t.Partitions}, func(_ int32, _ *record.Header, r *record.Record) error {
		headers := headersOf(r)
		number, err := strconv.ParseInt(headers[queuewire.DeadPartition], 10, 32)
		if err != nil {
			return err
		}
		offset, err := strconv.ParseInt(headers[queuewire.DeadOffset], 10, 64)
		if err != nil {
			return err
		}
		w.history.Append(history.Op{
			Kind: history.Letter, Client: client.Number, Topic: t.Name, Partition: int32(number), Offset: offset,
			Value: history.ParsePayload(r.Value),
		})
		return nil
	})
}

func headersOf(r *record.Record) map[string]string {
	headers := map[string]string{}
	for _, h := range r.Headers {
		headers[string(h.Key)] = string(h.Value)
	}
	return headers
}

// readTopic calls visit once with each record of a topic.
func (w *workload) readTopic(ctx context.Context, client *Client, t *Topic, visit func(partition int32, h *record.Header, r *record.Record) error) error {
	for number := range t.Partitions {
		for offset, end := int64(0), int64(-1); end < 0 || offset < end; {
			p, err := w.fetchOnce(ctx, client, t, number, offset)
			if err == nil {
				end = p.HighWatermark
				err = eachRecord(p.RecordBatches, func(h *record.Header, r *record.Record) error {
					if h.RecordOffset(r) < offset {
						return nil
					}
					offset = h.RecordOffset(r) + 1
					return visit(number, h, r)
				})
			} else if p != nil && p.LogStartOffset > offset {
				offset = p.LogStartOffset
			}
			if err != nil && !wait.For(ctx, 50*time.Millisecond) {
				return fmt.Errorf("read %s-%d at %d: %w", t.Name, number, offset, err)
			}
		}
	}
	return nil
}

func (w *workload) fetchOnce(ctx context.Context, client *Client, t *Topic, number int32, offset int64) (*kmsg.FetchResponseTopicPartition, error) {
	view, err := client.leader(ctx, t.Name, number)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(fetchVersion)
	req.MaxBytes, req.SessionEpoch = 1<<20, -1
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = number, offset, 1<<20
	asked := kmsg.NewFetchRequestTopic()
	asked.TopicID, asked.Partitions = client.topics[t.Name].id, append(asked.Partitions, p)
	req.Topics = append(req.Topics, asked)
	resp, err := client.Ask(ctx, view.leader, req, askTimeout)
	if err != nil {
		client.moved(t.Name, number, -1, -1)
		return nil, err
	}
	got := resp.(*kmsg.FetchResponse)
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil || len(got.Topics) == 0 {
		return nil, fmt.Errorf("the answer has no topic: %w", err)
	}
	answer := &got.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(answer.ErrorCode); err != nil {
		client.moved(t.Name, number, -1, -1)
		return answer, err
	}
	return answer, nil
}

// eachRecord calls visit with the records of whole batches.
func eachRecord(batches []byte, visit func(*record.Header, *record.Record) error) error {
	for rest := batches; len(rest) > 0; {
		h, err := record.ParseHeader(rest)
		if err != nil {
			return err
		}
		if len(rest) < h.Bytes() {
			return nil // the limit was reached
		}
		batch := rest[:h.Bytes()]
		rest = rest[h.Bytes():]
		if _, err := record.Verify(batch); err != nil {
			return err
		}
		for r, err := range record.Records(batch, record.Limits{}) {
			if err != nil {
				return err
			}
			if err := visit(&h, r); err != nil {
				return err
			}
		}
	}
	return nil
}
