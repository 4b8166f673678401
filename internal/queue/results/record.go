package results

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// A record's key is the job's name, and its value is the result's JSON value, or null. Its only header has the other
// fields. Numbers are zigzag varints unless a size is given, and each text follows its length.
//
//	version (1) | job offset | log end | topic id (16) | id hash (8) | published | finished | duration | attempt |
//	worker | task | value error
//
// Other endings have the header EndingHeader and the version 2, so that neither release 0.7 nor a user's consumer takes
// them for successes. They have no value, and three more texts: the ending, the job's last error and its packed
// history, which may be missing.
//
// Later releases may append fields without changing the version.
const (
	Header       = "fanfold.result"
	EndingHeader = "fanfold.ending"

	successVersion = 1
	endingVersion  = 2
)

// Record is the stored ending of one job.
type Record struct {
	// Topic is the id of the topic to which the job was first published, so it is the same in a mirror.
	Topic [16]byte
	// Offset is the job's offset.
	Offset int64
	// LogEnd is the end of the job's partition when the result was written. No earlier record can be the result of
	// a job at or after that offset, which lets a search stop.
	LogEnd   int64
	Identity queuewire.Identity
	queuewire.Result
	// Ending is EndedWithoutResult if the job's earlier endings no longer count. Empty means EndedWithResult.
	Ending queuewire.Ending
	// Failure is the last error of a dead job.
	Failure string
	// History has the attempts of a dead job.
	History queuewire.PackedHistory
}

// Succeeded reports whether the record is the result of a success.
func (r *Record) Succeeded() bool { return r.Ending == "" || r.Ending == queuewire.EndedWithResult }

// AppendHeader appends the value of the record's header.
func (r *Record) AppendHeader(b []byte) []byte {
	version := byte(successVersion)
	texts := append(make([]string, 0, 6), r.Worker, r.Task, r.ValueError)
	if !r.Succeeded() {
		version = endingVersion
		texts = append(texts, string(r.Ending), r.Failure)
		if r.History != "" {
			texts = append(texts, string(r.History))
		}
	}
	b = append(b, version)
	b = binary.AppendVarint(b, r.Offset)
	b = binary.AppendVarint(b, r.LogEnd)
	b = append(b, r.Topic[:]...)
	b = binary.BigEndian.AppendUint64(b, r.Identity.IDHash)
	for _, n := range [...]int64{r.Identity.PublishedMillis, r.FinishedMillis, r.DurationMillis, int64(r.Attempt)} {
		b = binary.AppendVarint(b, n)
	}
	for _, text := range texts {
		b = binary.AppendVarint(b, int64(len(text)))
		b = append(b, text...)
	}
	return b
}

// readOffsets reads the start of a header, which is all that the index needs.
func readOffsets(from *binread.Reader) (offset, logEnd int64, ok bool) {
	version := from.Uint8()
	offset = from.Varint()
	logEnd = from.Varint()
	return offset, logEnd, (version == successVersion || version == endingVersion) && offset >= 0 && from.Err == nil
}

// Parse reads a record, and copies its value. It returns nil for any other record that a client has written to the topic.
func Parse(header, value []byte) *Record {
	from := binread.Reader{Rest: header}
	offset, logEnd, ok := readOffsets(&from)
	r := &Record{Offset: offset, LogEnd: logEnd, Topic: from.UUID()}
	r.Identity.IDHash = from.Uint64()
	r.Identity.PublishedMillis = from.Varint()
	r.FinishedMillis = from.Varint()
	r.DurationMillis = from.Varint()
	r.Attempt = int(from.Varint())
	text := func() string { return string(from.Take(from.Bound(uint64(from.Varint()), 1))) }
	r.Worker = text()
	r.Task = text()
	r.ValueError = text()
	if ok && header[0] == endingVersion {
		r.Ending = queuewire.Ending(text())
		r.Failure = text()
		if len(from.Rest) > 0 {
			r.History = queuewire.PackedHistory(text())
		}
		ok = !r.Succeeded()
	}
	if !ok || from.Err != nil || len(value) > 0 && !json.Valid(value) {
		return nil
	}
	r.Value = bytes.Clone(value)
	return r
}

// Expired reports whether a result is older than its queue's limit. Retention deletes it somewhat later.
func (r *Record) Expired(now time.Time, keepMillis int64) bool {
	return now.UnixMilli()-r.FinishedMillis > keepMillis
}

// BatchBytes is the size from which no further result is added to a batch. A lookup reads a whole batch.
const BatchBytes = 512 << 10

var builders = sync.Pool{New: func() any {
	b, _ := record.NewBuilder(record.None, 0) // only a level can be wrong
	return b
}}

// Batch encodes the first results of the jobs in a topic's partition, and returns the others.
func Batch(topic string, partition int32, records []Record, now time.Time) (batch []byte, rest []Record, err error) {
	b := builders.Get().(*record.Builder)
	defer builders.Put(b)
	b.Reset()
	key := fmt.Appendf(nil, "%s:%d:", topic, partition)
	prefix := len(key)
	headers := make([]record.RecordHeader, 1)
	for ; len(records) > 0 && b.Bytes() < BatchBytes; records = records[1:] {
		r := &records[0]
		key = strconv.AppendInt(key[:prefix], r.Offset, 10)
		name := Header
		if !r.Succeeded() {
			name = EndingHeader
		}
		headers[0].Key = append(headers[0].Key[:0], name...)
		headers[0].Value = r.AppendHeader(headers[0].Value[:0])
		b.Append(now.UnixMilli(), key, r.Value, headers)
	}
	batch, err = b.Build(make([]byte, 0, b.Bytes()))
	return batch, records, err
}
