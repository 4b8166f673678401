package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Fetch asks for the records of a partition from an offset on.
type Fetch struct {
	Log       *Log
	Partition int32
	Offset    int64
	// Bytes limits the size of the response. A single batch may exceed it.
	Bytes int32
	// Committed excludes open and aborted transactions.
	Committed bool
}

// Fetched is the response to a Fetch.
type Fetched struct {
	// Records includes transaction markers.
	Records []*kgo.Record
	// Next is the offset for the next fetch.
	Next int64
	// Start and Stable are the log start offset and the last stable offset.
	Start, Stable int64
}

func (f Fetch) String() string {
	return fmt.Sprintf("read topic %s, partition %d, at offset %d", f.Log.Topic, f.Partition, f.Offset)
}

// Request returns the fetch in Kafka's protocol.
func (f Fetch) Request() *kmsg.FetchRequest {
	at := kmsg.NewFetchRequestTopicPartition()
	at.Partition, at.FetchOffset, at.PartitionMaxBytes = f.Partition, f.Offset, f.Bytes
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{Topic: f.Log.Topic, TopicID: f.Log.ID, Partitions: []kmsg.FetchRequestTopicPartition{at}}} // version 13 and later use the id
	if f.Committed {
		req.IsolationLevel = 1
	}
	return req
}

// Decoder is kgo.ProcessFetchPartition, perhaps within a budget of memory. It may leave out later batches.
type Decoder func(context.Context, kgo.ProcessFetchPartitionOpts, *kmsg.FetchResponseTopicPartition) (_ kgo.FetchPartition, next int64, _ error)

// Decode reads the response to Request.
func (f Fetch) Decode(ctx context.Context, resp *kmsg.FetchResponse, decode Decoder) (Fetched, error) {
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return Fetched{}, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return Fetched{}, kerr.UnknownTopicOrPartition
	}
	opts := kgo.ProcessFetchPartitionOpts{KeepControlRecords: true, Offset: f.Offset, Topic: f.Log.Topic, Partition: f.Partition}
	if f.Committed {
		opts.IsolationLevel = kgo.ReadCommitted()
	}
	answer := &resp.Topics[0].Partitions[0]
	p, next, err := decode(ctx, opts, answer)
	if err != nil {
		return Fetched{}, err
	}
	if p.Err != nil && answer.ErrorCode == 0 {
		p.Err = &UndecodableError{p.Err, batchAt(answer.RecordBatches, max(f.Offset, next))}
	}
	return Fetched{p.Records, next, p.LogStartOffset, p.LastStableOffset}, p.Err
}

// UndecodableError says that a broker has sent a batch which cannot be decoded. Another attempt gets the same.
type UndecodableError struct {
	error
	// batch is the offset range of the batch, or empty if it is unknown.
	batch offsetRange
}

func (e *UndecodableError) Unwrap() error { return e.error }

// End returns the offset after the batch, or 0 if that is not known.
func (e *UndecodableError) End() int64 { return e.batch.To }

// offsetRange is [From, To) in one partition.
type offsetRange struct{ From, To int64 }

// batchAt returns the offsets of the first batch that ends after an offset.
func batchAt(batches []byte, offset int64) offsetRange {
	for b := (kmsg.RecordBatch{}); b.UnsafeReadFrom(batches) == nil && b.Magic == 2 && b.Length > 0; {
		if end := b.FirstOffset + int64(b.LastOffsetDelta) + 1; end > offset {
			return offsetRange{b.FirstOffset, end}
		}
		batches = batches[min(len(batches), 12+int(b.Length)):] // the length leaves out itself and the offset
	}
	return offsetRange{}
}

// ReadBytes is how much a reader of single records fetches at a time.
const ReadBytes = 512 << 10

// recordReader reads single records of a topic. It keeps its last fetch, because the next record is often in it.
type recordReader struct {
	c   Cluster
	log *Log
	// fetchBytes is the size of a fetch, which always returns at least one batch. 0 means ReadBytes.
	fetchBytes int32

	last    Fetch
	fetched Fetched
}

// at returns the record at an offset, or nil if the log has none there.
func (r *recordReader) at(ctx context.Context, partition int32, offset int64) (*kgo.Record, error) {
	if partition != r.last.Partition || offset < r.last.Offset || offset >= r.fetched.Next {
		r.last, r.fetched = Fetch{Log: r.log, Partition: partition, Offset: offset, Bytes: cmp.Or(r.fetchBytes, ReadBytes)}, Fetched{}
		fetched, err := r.c.Read(ctx, r.last)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		r.fetched = fetched
	}
	records := r.fetched.Records
	i, found := slices.BinarySearchFunc(records, offset, func(r *kgo.Record, offset int64) int { return cmp.Compare(r.Offset, offset) })
	if !found || records[i].Attrs.IsControl() {
		return nil, nil
	}
	return records[i], nil
}

// ReadRecord returns the record at an offset, also if its transaction is open or was aborted. The error is
// OFFSET_OUT_OF_RANGE if there is none.
func ReadRecord(ctx context.Context, c Cluster, topic string, partition int32, offset int64) (*kgo.Record, error) {
	log, err := LogOf(ctx, c, topic, Want{}, partition)
	if err != nil {
		return nil, err
	}
	found, err := (&recordReader{c: c, log: log, fetchBytes: 1}).at(ctx, partition, offset)
	if found == nil && err == nil {
		err = queuewire.Fail(kerr.OffsetOutOfRange, "", "topic %q has no record at offset %d of partition %d; retention or compaction may have removed it", topic, offset, partition)
	}
	return found, err
}
