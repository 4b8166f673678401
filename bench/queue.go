package bench

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/groupcall"
)

// Queue is a topic that the workers of a share group take records from, beginning with the
// oldest.
type Queue struct {
	Brokers []string
	Options []kgo.Opt
	Topic   string // must exist
	Group   string
	Workers int  // each with a connection of its own, to one partition
	Poll    int  // records that a worker takes at a time, about; 1: exactly one
	Delays  bool // records may be for a later time, which only Fanfold knows
	Paced   bool // the broker paces the workers, which only Fanfold does

	Configs map[string]string // further configs of the group
	Job     Job               // for those who fill the queue; it may be nil
}

// ShareWorkers connects the workers of a queue. Each accepts what it has with its next
// request, and goes on when that is stored. Between them they get each record once.
func ShareWorkers(ctx context.Context, q Queue) ([]Follower, error) {
	partitions, err := q.begin(ctx)
	if err != nil {
		return nil, fmt.Errorf("begin with the queue %s: %w", q.Topic, err)
	}
	var workers []Follower
	for i := range q.Workers {
		at := partitions[i%len(partitions)]
		w, err := dialWire(ctx, at.leader)
		if err != nil {
			closeAll([][]Follower{workers})
			return nil, fmt.Errorf("connect worker %d: %w", i, err)
		}
		workers = append(workers, newShareWorker(w, &q, at))
	}
	return workers, nil
}

// queuePartition is where a worker takes its records.
type queuePartition struct {
	topic  [16]byte
	number int32
	leader string
}

// begin has the group start with the oldest record, and finds the partitions. One member
// joins it and leaves: Kafka begins with a partition only when a member is to have it.
func (q *Queue) begin(ctx context.Context) ([]queuePartition, error) {
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(q.Brokers...)}, q.Options...)...)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeGroupConfig, q.Group
	set := func(name, value string) {
		config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		config.Name, config.Value = name, &value
		resource.Configs = append(resource.Configs, config)
	}
	set(setting.Reset, "earliest")
	if q.Delays {
		set(setting.Delays, "true")
	}
	if q.Paced {
		set(setting.Paced, "true")
	}
	for name, value := range q.Configs {
		set(name, value)
	}
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.Resources = append(alter.Resources, resource)
	altered, err := alter.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(altered.Resources[0].ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("set the group's start: %w", err)
	}
	meta, err := kadm.NewClient(cl).Metadata(ctx, q.Topic)
	if err != nil {
		return nil, err
	}
	topic := meta.Topics[q.Topic]
	if topic.Err != nil {
		return nil, topic.Err
	}
	addresses := map[int32]string{}
	for _, b := range meta.Brokers {
		addresses[b.NodeID] = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
	}
	all := make([]queuePartition, len(topic.Partitions))
	for i := range all {
		all[i] = queuePartition{topic.ID, int32(i), addresses[topic.Partitions[int32(i)].Leader]}
	}
	return all, joinOnce(ctx, groupcall.Via(cl), q, len(all))
}

// joinOnce has a member in the group until all partitions are assigned.
func joinOnce(ctx context.Context, cl *groupcall.Sender, q *Queue, partitions int) error {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID, req.MemberID, req.SubscribedTopicNames = q.Group, newMember(), []string{q.Topic}
	for {
		resp, err := req.RequestWith(ctx, cl)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil && !kerr.IsRetriable(err) {
			return fmt.Errorf("join the group: %w", err)
		}
		if err == nil {
			req.MemberEpoch, req.SubscribedTopicNames = resp.MemberEpoch, nil
			if a := resp.Assignment; a != nil && len(a.TopicPartitions) == 1 && len(a.TopicPartitions[0].Partitions) == partitions {
				break
			}
		}
		if gone := pause(ctx, time.Now().Add(20*time.Millisecond), nil); gone != nil {
			return errors.Join(gone, err)
		}
	}
	req.MemberEpoch = -1
	_, err := req.RequestWith(ctx, cl)
	return err
}

// newMember is an id as Kafka's clients make it.
func newMember() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(id[:])
}

// shareWorker writes its requests itself: a client library's own work would outweigh the
// broker's.
type shareWorker struct {
	wire    *wire
	request *kmsg.ShareFetchRequest
	values  [][]byte // of the records that the worker has
	next    int
}

// shareWait is how long a request waits for records: the default of Java's client.
const shareWait = 500 * time.Millisecond

// singleBytes is how much a worker asks for that takes one record. Kafka goes through all the
// batches that fit, for each request. With its clients' default of 50 MiB, a backlog of small
// batches slows it to some hundred records a second.
const singleBytes = 4 << 10

func newShareWorker(w *wire, q *Queue, at queuePartition) *shareWorker {
	req := kmsg.NewPtrShareFetchRequest()
	member := newMember()
	req.Version, req.GroupID, req.MemberID = 2, &q.Group, &member
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = int32(shareWait.Milliseconds()), 1, 50<<20
	req.MaxRecords, req.BatchSize = int32(q.Poll), int32(q.Poll)
	if q.Poll == 1 {
		req.ShareAcquireMode, req.MaxBytes = 1, singleBytes
	}
	p := kmsg.NewShareFetchRequestTopicPartition()
	p.Partition = at.number
	t := kmsg.NewShareFetchRequestTopic()
	t.TopicID, t.Partitions = at.topic, []kmsg.ShareFetchRequestTopicPartition{p}
	req.Topics = []kmsg.ShareFetchRequestTopic{t}
	return &shareWorker{wire: w, request: req}
}

// Next returns the next record's value (Follower).
func (w *shareWorker) Next() ([]byte, error) {
	for w.next == len(w.values) {
		if err := w.fetch(); err != nil {
			return nil, err
		}
	}
	w.next++
	return w.values[w.next-1], nil
}

// fetch accepts what the worker has, and takes more.
func (w *shareWorker) fetch() error {
	answer, err := w.wire.ask(w.request)
	if err != nil {
		return err
	}
	w.request.ShareSessionEpoch++
	p := &w.request.Topics[0].Partitions[0]
	p.AcknowledgementBatches = p.AcknowledgementBatches[:0]
	w.values, w.next = w.values[:0], 0
	resp := answer.(*kmsg.ShareFetchResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return fmt.Errorf("take records: %w", err)
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if err := w.take(&t.Partitions[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *shareWorker) take(got *kmsg.ShareFetchResponseTopicPartition) error {
	if err := errors.Join(kerr.ErrorForCode(got.ErrorCode), kerr.ErrorForCode(got.AcknowledgeErrorCode)); err != nil {
		return fmt.Errorf("take records of partition %d: %w", got.Partition, err)
	}
	p := &w.request.Topics[0].Partitions[0]
	for _, a := range got.AcquiredRecords {
		b := kmsg.NewShareFetchRequestTopicPartitionAcknowledgementBatch()
		b.FirstOffset, b.LastOffset, b.AcknowledgeTypes = a.FirstOffset, a.LastOffset, accepted
		p.AcknowledgementBatches = append(p.AcknowledgementBatches, b)
	}
	return w.read(got.Records, got.AcquiredRecords)
}

// accepted says that one or all records were worked on.
var accepted = []int8{1}

// read keeps the values of the records that were acquired. An answer has whole batches,
// with others' records too.
func (w *shareWorker) read(batches []byte, acquired []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord) error {
	_, err := eachRecord(batches, func(offset int64, value []byte) (more bool) {
		for len(acquired) > 0 && acquired[0].LastOffset < offset {
			acquired = acquired[1:]
		}
		if len(acquired) > 0 && acquired[0].FirstOffset <= offset {
			w.values = append(w.values, value)
		}
		return len(acquired) > 0
	})
	return err
}

// Close ends the worker. What it has is released.
func (w *shareWorker) Close() error { return w.wire.Close() }
