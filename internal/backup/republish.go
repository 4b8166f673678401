package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/protocol/record"
)

// Republish brings one topic of a backup into a running cluster, or the unfinished jobs of one queue.
type Republish struct {
	from  *Backup
	topic *cluster.Topic
	queue *cluster.Queue // nil: all records of the topic
	name  string
	codec *sameCodec
}

// Republished says what the new topic or queue has got.
type Republished struct {
	Name             string `json:"name"`
	Records          int64  `json:"records"`
	Unreadable       int64  `json:"unreadable_records"`
	TopicReplicas    int16  `json:"topic_replicas,omitempty"` // of each partition; 0: the user may not see that
	OriginalReplicas int16  `json:"original_replicas"`
	// DeadLettersOf is the queue of the first dead letter among the records.
	DeadLettersOf *queuewire.Queue `json:"dead_letters_of,omitempty"`
	// LeftOut has the original's configs that would have removed, refused or held up the old records, or that name other queues.
	LeftOut map[string]string `json:"configs_left_out"`
	Loss    Loss              `json:"-"`
}

// PlanRepublish finds a topic in the backup, or a queue if q has a group. name is the new one's.
func (b *Backup) PlanRepublish(q queuewire.Queue, name string) (*Republish, error) {
	if e := catalog.LookUpName(b.image, catalog.Name{Name: q.Topic}); q.Group == q.Topic && e.Works() { // a name of AMQP or SQS
		q = e.Key()
	}
	p := &Republish{from: b, topic: b.image.Topic(q.Topic), queue: b.image.Queue(cluster.QueueKey(q)), name: name, codec: newSameCodec()}
	if p.topic == nil || p.topic.Internal {
		return nil, fmt.Errorf("backup %s has no topic or queue %q; if it was deleted before, choose an older backup with --backup", b.ID, q.Topic)
	}
	if q.Group != "" && p.queue == nil {
		return nil, fmt.Errorf("backup %s has the topic %q, and no queue of the group %q on it: name the group with --group, or take all records with --topic", b.ID, q.Topic, q.Group)
	}
	return p, nil
}

// batchBytes returns the largest batch that the new topic must take. Its records may be compressed in another way than before.
func (p *Republish) batchBytes() int32 {
	set, _ := configs.EffectiveTopic(p.from.image.BrokerConfig(-1, nil), p.topic.Configs) // an invalid value counts as the default
	return min(max(set.MaxMessageBytes, record.DefaultMaxDecompressedBytes), record.MaxBytes)
}

// ClientOptions returns what the client for Run needs.
func (p *Republish) ClientOptions() []kgo.Opt {
	return []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(p.batchBytes()), kgo.BrokerMaxWriteBytes(1 << 30),
		kgo.WithCompressor(p.codec),
	}
}

// Run creates the topic, and publishes the records with their partitions, order and timestamps. A queue is created
// last, so it exists only with all its jobs.
func (p *Republish) Run(ctx context.Context, c *admin.Client, progress *Progress) (*Republished, error) {
	needed := slices.Concat(p.from.partsOf(p.topic.Name), p.from.partsOf(node.TransactionsTopic))
	if p.queue != nil {
		needed = append(needed, p.from.stateParts(p.queue.Group, p.topic)...)
	}
	loss, err := p.from.salvage(ctx, needed, progress)
	if err != nil {
		return nil, err
	}
	r, err := p.from.newReader(ctx)
	states := make([]share.State, len(p.topic.Partitions))
	if err == nil && p.queue != nil {
		states, err = r.queueStates(ctx, p.queue, p.topic)
	}
	if err != nil {
		return nil, err
	}
	out := &Republished{Name: p.name, OriginalReplicas: int16(mostReplicas(p.topic)), LeftOut: map[string]string{}, Loss: loss}
	if err := p.createTopic(ctx, c, out); err != nil {
		return nil, err
	}
	for number := range states {
		progress.Total.Add(r.partOf(p.topic, number).bytes())
	}
	for number := 0; number < len(states) && err == nil; number++ {
		err = p.publish(ctx, c, r, r.partOf(p.topic, number), &states[number], out, progress)
	}
	if err == nil && p.queue != nil {
		err = p.createQueue(ctx, c, out)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is not complete, so remove it (fanfold topic delete %[1]s) and begin again: %w", p.name, err)
	}
	return out, nil
}

func (p *Republish) createTopic(ctx context.Context, c *admin.Client, out *Republished) error {
	all := map[string]*string{}
	for name, value := range p.topic.Configs {
		all[name] = &value
	}
	delete(all, setting.TakesDeadLetters)
	delete(all, setting.ResultsOf)
	for name, value := range map[string]string{
		"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1", "max.message.bytes": strconv.Itoa(int(p.batchBytes())),
		"message.timestamp.type": "CreateTime", "message.timestamp.before.max.ms": "9223372036854775807",
	} {
		if old := all[name]; old != nil && *old != value {
			out.LeftOut[name] = *old
		}
		all[name] = &value
	}
	topic := admin.NewTopics{Names: []string{p.name}, Partitions: int32(len(p.topic.Partitions)), Replicas: out.OriginalReplicas, Configs: all}
	if topic.Replicas == 1 && len(p.from.image.Nodes()) < risk.Copies { // nobody chose that: it is the default of so few nodes
		topic.Replicas = -1
	}
	failures, err := createWhatFits(ctx, c, topic, out)
	const tiered = "remote.storage.enable"
	if all[tiered] != nil && errors.Is(admin.CodeOf(errors.Join(failures...)), kerr.InvalidConfig) { // this cluster may have no store
		out.LeftOut[tiered] = *all[tiered]
		delete(all, tiered)
		failures, err = createWhatFits(ctx, c, topic, out)
	}
	if errors.Is(admin.CodeOf(errors.Join(failures...)), kerr.TopicAlreadyExists) {
		return fmt.Errorf("%q exists already: choose a new name for --as", p.name)
	}
	return cmp.Or(err, errors.Join(failures...))
}

// createWhatFits creates a topic, with fewer replicas if the cluster has too few nodes.
func createWhatFits(ctx context.Context, c *admin.Client, topic admin.NewTopics, out *Republished) (admin.Failures, error) {
	for ; ; topic.Replicas-- {
		created, failures, err := admin.CreateTopics(ctx, c, topic)
		if len(created) > 0 {
			out.TopicReplicas = max(created[0].Replicas, topic.Replicas)
		}
		if topic.Replicas <= 1 || !errors.Is(admin.CodeOf(errors.Join(failures...)), kerr.InvalidReplicationFactor) {
			return failures, err
		}
	}
}

func (p *Republish) createQueue(ctx context.Context, c *admin.Client, out *Republished) error {
	spec := queuewire.Spec{Queue: queuewire.Queue{Topic: p.name, Group: p.name}, Configs: map[string]string{}}
	if out.TopicReplicas >= risk.Copies { // its dead letters are as safe as its jobs
		spec.Replicas = int32(out.TopicReplicas)
	}
	maps.Copy(spec.Configs, catalog.Layers(p.from.image, queuewire.Queue(p.queue.QueueKey)).Own(p.queue.Configs)) // a policy's values are not the queue's
	// Replacement is left out, but the order that it implies remains.
	if setting.OrdersByKey(func(name string) string { return spec.Configs[name] }) {
		spec.Configs[setting.Order] = "key"
	}
	for name, value := range spec.Configs {
		isLeftOut := setting.Of(name).Is(setting.Evicts) || name == setting.Paused || name == setting.DeadLetters || name == setting.DeadLettersTo
		if !isLeftOut {
			continue
		}
		if value != "false" {
			out.LeftOut[name] = value
		}
		delete(spec.Configs, name)
	}
	for _, name := range []string{setting.Name, setting.Reset, setting.CopyDeadLetters} {
		delete(spec.Configs, name) // the new queue has its own
	}
	spec.Configs[setting.TTLHeaders] = "false"
	_, err := admin.CreateQueue(ctx, c, spec)
	return err
}

// publishBytes is how much is published at a time.
const publishBytes = 512 << 10

func (p *Republish) publish(ctx context.Context, c *admin.Client, r *reader, from *part, state *share.State, out *Republished, progress *Progress) error {
	var pending []*kgo.Record
	size := 0
	flush := func() error {
		err := produce(ctx, c, pending)
		out.Records += int64(len(pending))
		pending, size = nil, 0
		return err
	}
	ahead := slices.ContainsFunc(state.Batches, share.Batch.MovedAhead) // those jobs go first, in a pass of their own
	add := func(h *record.Header, rec *record.Record) error {
		job, finished := r.jobAt(state, h.RecordOffset(rec))
		if finished || job.MovedAhead() != ahead {
			return nil
		}
		next, n := p.copyOf(h, rec, job)
		next.Partition = from.Partition
		if l, ok := jobs.LetterOf(next); ok && out.DeadLettersOf == nil {
			out.DeadLettersOf = new(l.Queue)
		}
		if size+n > publishBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		if pending == nil || h.Codec() != 0 {
			p.codec.use(h.Codec())
		}
		pending, size = append(pending, next), size+n
		return nil
	}
	if ahead {
		if err := r.records(ctx, from, state.Start, &Progress{}, add, func(*record.Header, error) {}); err != nil {
			return err
		}
		ahead = false
	}
	err := r.records(ctx, from, state.Start, progress, add, func(h *record.Header, err error) {
		out.Unreadable += int64(h.Records)
		progress.note("%s: the batch at offset %d cannot be decoded, and is left out: %v", r.nameOf(from), h.BaseOffset, err)
	})
	if err != nil {
		return err
	}
	return flush()
}

// produce gives up after the client's time. The library would wait for ever for the outcome of a batch that it has sent.
func produce(ctx context.Context, c *admin.Client, records []*kgo.Record) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	first := kgo.AbortingFirstErrPromise(c.Client)
	for _, r := range records {
		c.Produce(ctx, r, first.Promise())
	}
	if err := c.Flush(ctx); err != nil {
		return c.Explain(ctx, "publish", err)
	}
	return first.Err()
}

// copyOf returns a record to publish, and about its size. A job that waits for a retry or was rescheduled keeps its time, and
// one that was made due stays due: the last header with a delay counts.
func (p *Republish) copyOf(h *record.Header, rec *record.Record, job share.Batch) (_ *kgo.Record, size int) {
	const overhead = 64
	r := &kgo.Record{Topic: p.name, Key: bytes.Clone(rec.Key), Value: bytes.Clone(rec.Value), Timestamp: time.UnixMilli(h.RecordTimestamp(rec))}
	delayed := false
	for _, header := range rec.Headers {
		delayed = delayed || queuewire.IsDelayHeader(string(header.Key))
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(header.Key), Value: bytes.Clone(header.Value)})
		size += overhead + len(header.Key) + len(header.Value)
	}
	var due time.Time
	if job.Owner == "" && !job.NotBefore.IsZero() {
		due = job.NotBefore
	} else if delayed && job.OwnDelayIsOver() {
		due = r.Timestamp
	}
	if !due.IsZero() {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: sharehub.HeaderDeliverAt, Value: strconv.AppendInt(nil, due.UnixMilli(), 10)})
	}
	return r, size + overhead + len(r.Key) + len(r.Value)
}
