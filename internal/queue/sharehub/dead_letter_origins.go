package sharehub

import (
	"context"
	"errors"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// Origin identifies the record from which a dead letter was made, within that record's partition.
type Origin struct {
	Offset    int64
	Timestamp int64 // NoTimestamp if the dead letter has no timestamp header
}

// NoTimestamp stands for the timestamp of a record that was not read.
const NoTimestamp = -1 << 63

// matches reports whether o and other may be the same record. An unknown timestamp matches any.
func (o Origin) matches(other Origin) bool {
	return o.Offset == other.Offset && (o.Timestamp == other.Timestamp || o.Timestamp == NoTimestamp || other.Timestamp == NoTimestamp)
}

// Origins reads the dead letters that producer p has written, from a sequence number up to the
// first gap, and returns their origins. It stops at the end of the batch that reaches mostDeadLetters.
func Origins(ctx context.Context, l Log, p share.Producer, sequence int32) ([]Origin, error) {
	var origins []Origin
	var failed error
	err := eachBatchOf(ctx, l, p, func(h *record.Header) (more bool) {
		batch := recordReader{giveUp: ctx.Done()}
		defer batch.close()
		for i := range h.Records {
			if record.AddSequence(h.BaseSequence, i) != sequence {
				continue
			}
			var r sourceRecord
			if r, failed = batch.record(l, h.BaseOffset+int64(i)); failed != nil || r.timestamp == NoTimestamp {
				return false
			}
			origins, sequence = append(origins, originOf(r.Headers)), record.AddSequence(sequence, 1)
		}
		return len(origins) < mostDeadLetters
	})
	return origins, errors.Join(err, failed)
}

func originOf(headers []record.RecordHeader) Origin {
	o := Origin{Offset: -1, Timestamp: NoTimestamp}
	for _, h := range headers {
		switch string(h.Key) {
		case queuewire.DeadOffset:
			o.Offset, _ = strconv.ParseInt(string(h.Value), 10, 64) // a broker wrote the header, so it is a number
		case queuewire.DeadTimestamp:
			o.Timestamp, _ = strconv.ParseInt(string(h.Value), 10, 64)
		}
	}
	return o
}

// LastSequence searches the log for the last record of a producer whose state has expired. It
// returns the record's sequence number, or -1.
func LastSequence(ctx context.Context, l Log, p share.Producer) (int32, error) {
	last := int32(-1)
	err := eachBatchOf(ctx, l, p, func(h *record.Header) (more bool) {
		last = h.LastSequence()
		return true
	})
	return last, err
}

// eachBatchOf calls f with the header of each batch of a producer from p.From on, until f returns
// false.
func eachBatchOf(ctx context.Context, l Log, p share.Producer, f func(*record.Header) (more bool)) error {
	k := scanPool.Get().(*logScan)
	defer scanPool.Put(k)
	more := true
	for from, end := max(p.From, l.LogStartOffset()), l.HighWatermark(); more && from < end && ctx.Err() == nil; {
		r := readWaiting(l, partition.FetchRequest{Offset: from, MaxBytes: scanBytes, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1}, ctx.Done())
		if errors.Is(r.Err, kerr.OffsetOutOfRange) && from < r.LogStartOffset {
			from = r.LogStartOffset
			continue
		}
		if r.Err != nil {
			return r.Err
		}
		err := headers(r.Records, 0, k.buf, func(h *record.Header, _ int) bool {
			if more && h.ProducerID == p.ID {
				more = f(h)
			}
			from = h.NextOffset()
			return more
		})
		r.Records.Release()
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}
