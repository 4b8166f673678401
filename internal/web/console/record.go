package console

import (
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/payload"
)

var recordRoutes = []route{
	{"GET /record", (*request).recordPage},
	{"GET /record/body", (*request).recordBody},
	{"GET /record/bytes", (*request).recordBytes},
}

// The limits of what is shown of a record's headers. Its download has all.
const (
	shownHeaders     = 100
	headerLineLength = 1000
)

// recordView is one record, for the template "record".
type recordView struct {
	recordPlace
	Time        time.Time
	Key, Value  payloadView
	Headers     []recordHeader
	MoreHeaders int    // those that are not shown
	MayPublish  bool   // to the record's topic
	Hidden      string // why readers of committed records do not get it
}

// recordPlace says where a record is.
type recordPlace struct {
	Topic     string
	Partition int32
	Offset    int64
}

type recordHeader struct{ Name, Value string }

// payloadView is the key or the value of a record.
type payloadView struct {
	recordPlace
	payload.View
	Part string // key or value
}

func newRecordView(record *kgo.Record) *recordView {
	at := recordPlace{record.Topic, record.Partition, record.Offset}
	v := &recordView{
		recordPlace: at, Time: record.Timestamp, MoreHeaders: max(0, len(record.Headers)-shownHeaders),
		Key: payloadView{at, payload.ViewOf(record.Key), "key"}, Value: payloadView{at, payload.ViewOf(record.Value), "value"},
	}
	readable := message.Readable(jobs.StoredHeaders(record.Headers))
	for i, h := range record.Headers[:len(record.Headers)-v.MoreHeaders] {
		if text, ok := readable[i]; ok {
			h.Value = text
		}
		v.Headers = append(v.Headers, recordHeader{payload.Line([]byte(h.Key), headerLineLength), payload.Line(h.Value, headerLineLength)})
	}
	return v
}

// recordPartition returns the parameter partition, or -1 if it is empty.
func (r *request) recordPartition() (int32, error) {
	n, err := r.number("partition", -1)
	if err == nil && (n < -1 || n > math.MaxInt32) {
		return 0, invalid("there is no partition %d", n)
	}
	return int32(n), err
}

// readRecord returns the record of a topic that the parameters partition and offset name.
func (r *request) readRecord(topic string) (*kgo.Record, error) {
	partition, err := r.recordPartition()
	if err != nil {
		return nil, err
	}
	offset, err := r.number("offset", -1)
	if err != nil {
		return nil, err
	}
	if partition < 0 || offset < 0 {
		return nil, invalid("specify the partition and the offset of a record")
	}
	return jobs.ReadRecord(r.ctx, r.admin.Cluster(), topic, partition, offset)
}

func (r *request) recordView() (*recordView, error) {
	record, err := r.readRecord(r.get("topic"))
	if err != nil {
		return nil, err
	}
	if r.get("job") != "" { // the page of a job shows its history as a table
		record.Headers = slices.DeleteFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == queuewire.DeadHistory })
	}
	v := newRecordView(record)
	v.MayPublish = r.get("dead") == "" && r.may(queue.OpPublish, record.Topic, "") // the page of a dead job offers an edit
	if record.Attrs.IsTransactional() {
		committed, err := admin.ReadRecords(r.ctx, r.admin, record.Topic, record.Partition, record.Offset, 1)
		switch {
		case err != nil:
			return nil, err
		case record.Offset >= committed.End:
			v.Hidden = "This record belongs to an open transaction, or comes after one. Consumers that read only committed records cannot see it yet."
		case len(committed.Records) == 0 || committed.Records[0].Offset != record.Offset:
			v.Hidden = "The transaction of this record was aborted. Consumers that read only committed records never see it."
		}
	}
	return v, nil
}

func (r *request) recordPage() error {
	v, err := r.recordView()
	if err != nil {
		return err
	}
	return r.page(page{Template: "record-page", Title: fmt.Sprintf("Offset %d · %s", v.Offset, v.Topic), Section: "topics"}, v)
}

func (r *request) recordBody() error {
	v, err := r.recordView()
	if err != nil {
		return err
	}
	return r.part("record", v)
}

// recordBytes answers with a key or a value as it is stored, or with the whole record as a JSON line.
// It is always a download, so that no browser shows what a user has stored as a page.
func (r *request) recordBytes() error {
	record, err := r.readRecord(r.get("topic"))
	if err != nil {
		return err
	}
	name, part := fmt.Sprintf("%s-%d-%d.", record.Topic, record.Partition, record.Offset), r.get("part")
	if part == "record" {
		write, err := r.recordLines(name + "jsonl")
		if err != nil {
			return err
		}
		return write(record)
	}
	stored, known := map[string][]byte{"key": record.Key, "value": record.Value}[part]
	if !known {
		return invalid("part must be key, value or record")
	}
	if r.get("as") == "base64" {
		stored = base64.StdEncoding.AppendEncode(nil, stored)
	}
	if err := r.download(name+part, "application/octet-stream"); err != nil {
		return err
	}
	_, err = r.w.Write(stored)
	return err
}
