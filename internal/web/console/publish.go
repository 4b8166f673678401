package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/payload"
	"github.com/fanfold/fanfold/internal/text/units"
)

var publishRoutes = []route{
	{"GET /topic/publish", (*request).publishDialog},
	{"POST /topic/publish", (*request).publishRecord},
	{"GET /topic/import", (*request).publishFileDialog},
	{"POST /topic/import", (*request).publishFile},
}

// draftBytes is the size of the largest key or value that the form lets people change.
const draftBytes = 256 << 10

// draft is a record in the form that publishes it.
type draft struct {
	To         string
	Original   *kgo.Record // nil unless a record is published again
	Key, Value draftField
	Headers    string             // name=value, one on each line
	Kept       []kgo.RecordHeader // the headers that cannot be written so
	keptAt     []int              // their places among all headers
	IDHeader   string             // the header by which queues recognize a duplicate of the original
}

// draftField is a key or a value in the form.
type draftField struct {
	Text         string
	Base64, Null bool
	Large        bool // it is not in the form, and stays as it is
}

// fitsField reports whether a form's field keeps the bytes as they are. Browsers change line ends.
func fitsField(b []byte, lineEnds string) bool {
	return payload.IsText(b) && !bytes.ContainsAny(b, lineEnds)
}

func draftFieldOf(b []byte, lineEnds string) draftField {
	switch {
	case len(b) > draftBytes:
		return draftField{Large: true}
	case !fitsField(b, lineEnds):
		return draftField{Text: base64.StdEncoding.EncodeToString(b), Base64: true}
	}
	return draftField{Text: string(b), Null: b == nil}
}

// draft returns the form as it is before any change: empty, or with the record that the parameters name.
func (r *request) draft() (d draft, err error) {
	if d.To = cmp.Or(strings.TrimSpace(r.get("to")), r.get("name")); r.get("offset") == "" {
		return d, nil
	}
	if d.Original, err = r.readRecord(r.get("name")); err != nil {
		return d, err
	}
	d.Key, d.Value = draftFieldOf(d.Original.Key, "\r\n"), draftFieldOf(d.Original.Value, "\r")
	for i, h := range d.Original.Headers {
		if h.Key == queuewire.HeaderID || h.Key == queuewire.HeaderEventID && d.IDHeader == "" {
			d.IDHeader = h.Key
		}
		line := h.Key + "=" + string(h.Value)
		// A dead letter's history is nothing that a person could edit.
		if h.Key == "" || h.Key == queuewire.DeadHistory || h.Value == nil || strings.Contains(h.Key, "=") || len(d.Headers)+len(line) > draftBytes || !fitsField([]byte(line), "\r\n") {
			d.Kept, d.keptAt = append(d.Kept, h), append(d.keptAt, i)
		} else {
			d.Headers += line + "\n"
		}
	}
	return d, nil
}

func (r *request) publishDialog() error {
	d, err := r.draft()
	if err != nil {
		return err
	}
	return r.part("publish", d)
}

// draftText returns a field with the line ends that were typed.
func (r *request) draftText(name string) string { return strings.ReplaceAll(r.get(name), "\r\n", "\n") }

func (r *request) draftPayload(name string) ([]byte, error) {
	if r.get(name+"-base64") == "" {
		return []byte(r.draftText(name)), nil
	}
	b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(r.get(name)))
	if err != nil {
		return nil, invalid("the %s is not base64: %v", name, err)
	}
	return b, nil
}

// draftRecord returns the record of the form. What was not changed is taken from the original.
func (r *request) draftRecord(d *draft) (*kgo.Record, error) {
	key, keyErr := r.draftPayload("key")
	value, valueErr := r.draftPayload("value")
	if err := cmp.Or(keyErr, valueErr); err != nil {
		return nil, err
	}
	record := &kgo.Record{Key: key, Value: value, Timestamp: r.queues.Now()}
	if len(key) == 0 {
		record.Key = nil
		if d.Original != nil && d.Key.Text == "" { // null, empty or large
			record.Key = d.Original.Key
		}
	}
	switch {
	case r.get("value-null") != "" && len(value) > 0:
		return nil, invalid("a tombstone has no value; remove the value, or clear the Tombstone checkbox")
	case r.get("value-null") != "":
		record.Value = nil
	case d.Value.Large:
		record.Value = d.Original.Value
	}
	if d.Original != nil && r.draftText("headers") == d.Headers {
		record.Headers = d.Original.Headers
		return record, nil
	}
	for line := range strings.SplitSeq(r.draftText("headers"), "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		h, err := records.ParseHeader(line)
		if err != nil {
			return nil, invalid("%v", err)
		}
		record.Headers = append(record.Headers, h)
	}
	for i, h := range d.Kept {
		record.Headers = slices.Insert(record.Headers, min(d.keptAt[i], len(record.Headers)), h)
	}
	if d.Original != nil {
		edited := jobs.StoredHeaders(record.Headers)
		message.KeepTypes(jobs.StoredHeaders(d.Original.Headers), edited)
		for i, h := range edited {
			record.Headers[i].Value = h.Value
		}
	}
	return record, nil
}

func (r *request) publishRecord() error {
	d, err := r.draft()
	if err != nil {
		return err
	}
	record, err := r.draftRecord(&d)
	if err != nil {
		return err
	}
	partition, err := r.number("to-partition", -1)
	if err != nil || partition < -1 || partition != int64(int32(partition)) {
		return invalid("there is no partition %.40q; enter a number, or leave the field empty", r.get("to-partition"))
	}
	line, err := json.Marshal(admin.RecordOf(record))
	if err != nil {
		return err
	}
	sent, err := r.publishLines(d.To, int32(partition), bytes.NewReader(line))
	if err != nil {
		return err
	}
	at := sent.Partitions[0]
	return r.done(fmt.Sprintf("The record was published to %s: partition %d, offset %d.", d.To, at.Partition, at.First), "")
}

func (r *request) publishFileDialog() error {
	return r.part("publish-file", dict("To", r.get("name"), "Most", maxBody))
}

func (r *request) publishFile() error {
	file, _, err := r.http.FormFile("file")
	if err != nil {
		return invalid("choose a file")
	}
	defer func() { _ = file.Close() }() // it is in memory
	sent, err := r.publishLines(r.get("name"), -1, file)
	switch {
	case err != nil && sent.Records > 0:
		return invalid("%s; %s published before that", admin.PlainText(err), units.Plural(sent.Records, "record"))
	case err != nil:
		return err
	case sent.Records == 0:
		return invalid("the file has no records")
	}
	return r.done(fmt.Sprintf("Published %s to %s.", units.Plural(sent.Records, "record"), sent.Topic), "")
}

// publishLines publishes records that are lines of JSON. Partition -1 lets their keys choose.
func (r *request) publishLines(topic string, partition int32, lines io.Reader) (sent records.Summary, err error) {
	if err := r.queues.Allow(r.caller, queueapi.Need{Op: queue.OpPublish, Queue: queueapi.Queue{Topic: topic}}); err != nil {
		return sent, err
	}
	source := &records.Source{JSON: true, Partition: partition, Input: func(context.Context) io.Reader { return lines }}
	p, err := records.NewPublisher(r.ctx, r.connect, records.PublishConfig{Topic: topic, Compression: kgo.NoCompression(), Idempotent: true}, source)
	if err != nil {
		return sent, inprocess.ErrorOf(err, queueapi.Invalid)
	}
	defer p.Close()
	if err = p.Run(r.ctx); err != nil {
		err = inprocess.ErrorOf(err, queueapi.Invalid)
	}
	return p.Summary(err), err
}
