package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ConsumeOver is Consume with one reader over one connection, to a broker that leads the whole
// topic, whose records are not compressed. It takes much less CPU than a client library, which
// would be slower than the broker. It closes the connection.
func ConsumeOver(ctx context.Context, conn net.Conn, r Reading) (Result, error) {
	from, to, err := bounds(ctx, r)
	if err != nil {
		return Result{}, errors.Join(err, conn.Close())
	}
	f := newFetcher(conn, r.Topic)
	records := int64(0)
	to.Each(func(end kadm.ListedOffset) {
		begin, _ := from.Lookup(r.Topic, end.Partition)
		records += end.Offset - begin.Offset
		f.read(end.Partition, begin.Offset)
	})
	return ConsumeWith(ctx, r.Watch, [][]Follower{{f}}, records)
}

// fetcher is a connection that reads a topic.
type fetcher struct {
	wire    *wire
	request *kmsg.FetchRequest
	asked   bool     // there is an answer to come
	values  [][]byte // of the last answer
	next    int
}

// newFetcher asks for as much at a time as Java's client does.
func newFetcher(conn net.Conn, topic string) *fetcher {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 11, 500, 1, 50<<20
	t := kmsg.NewFetchRequestTopic()
	t.Topic = topic
	req.Topics = append(req.Topics, t)
	return &fetcher{wire: newWire(conn), request: req}
}

// read adds a partition, from an offset on.
func (f *fetcher) read(partition int32, offset int64) {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, offset, 1<<20
	f.request.Topics[0].Partitions = append(f.request.Topics[0].Partitions, p)
}

// Next returns the next record's value (Follower).
func (f *fetcher) Next() ([]byte, error) {
	for f.next == len(f.values) {
		if err := f.fetch(); err != nil {
			return nil, err
		}
	}
	f.next++
	return f.values[f.next-1], nil
}

// fetch takes an answer, and asks for what follows. So the broker works while the records are
// read.
func (f *fetcher) fetch() error {
	if !f.asked {
		if err := f.wire.send(f.request); err != nil {
			return err
		}
		f.asked = true
	}
	answer, err := f.wire.answer(f.request)
	if err != nil {
		return err
	}
	resp := answer.(*kmsg.FetchResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return fmt.Errorf("fetch: %w", err)
	}
	f.values, f.next = f.values[:0], 0
	wanted := f.request.Topics[0].Partitions
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			got := &t.Partitions[i]
			end, err := eachRecord(got.RecordBatches, func(_ int64, value []byte) (more bool) {
				f.values = append(f.values, value)
				return true
			})
			if err = errors.Join(kerr.ErrorForCode(got.ErrorCode), err); err != nil {
				return fmt.Errorf("fetch from partition %d: %w", got.Partition, err)
			}
			for j := range wanted {
				if wanted[j].Partition == got.Partition {
					wanted[j].FetchOffset = max(wanted[j].FetchOffset, end)
				}
			}
		}
	}
	return f.wire.send(f.request)
}

// Close ends the reader.
func (f *fetcher) Close() error { return f.wire.Close() }

// eachRecord visits the records of batches, as long as more are wanted, and returns the offset
// behind the last batch that it came to. The end of an answer may have a part of a batch.
func eachRecord(batches []byte, visit func(offset int64, value []byte) (more bool)) (end int64, err error) {
	for len(batches) >= 12 && len(batches)-12 >= int(binary.BigEndian.Uint32(batches[8:])) {
		var b kmsg.RecordBatch
		if err := b.ReadFrom(batches); err != nil {
			return end, fmt.Errorf("read a record batch: %w", err)
		}
		if b.Attributes&7 != 0 {
			return end, errors.New("a record batch is compressed")
		}
		batches, end = batches[12+b.Length:], b.FirstOffset+int64(b.LastOffsetDelta)+1
		for rest := b.Records; len(rest) > 0; {
			n, size := binary.Varint(rest)
			if size <= 0 || n < 0 || n > int64(len(rest)-size) {
				return end, errors.New("a record goes on behind its batch")
			}
			var r kmsg.Record
			if err := r.ReadFrom(rest[:size+int(n)]); err != nil {
				return end, fmt.Errorf("read a record: %w", err)
			}
			rest = rest[size+int(n):]
			if !visit(b.FirstOffset+int64(r.OffsetDelta), r.Value) {
				return end, nil
			}
		}
	}
	return end, nil
}
