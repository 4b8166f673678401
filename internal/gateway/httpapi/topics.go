package httpapi

import (
	"bytes"
	"encoding/base64"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// publish takes the body as the value of one message, whatever its Content-Type is.
func (r *request) publish() error {
	m := queueapi.Message{Value: r.body, Key: r.bytesOf("key", r.text("key"), ""), Delay: r.duration("delay", r.durationParameter("delay"))}
	m.TTL = r.given("ttl", r.durationParameter("ttl"))
	m.ID = r.bytesOf("id", r.text("id"), "")
	for _, header := range r.query["header"] {
		name, value, ok := strings.Cut(header, ":")
		if !ok || !utf8.ValidString(name) {
			r.fail("header is %.50q; write name:value, with a name in UTF-8", header)
		}
		m.Headers = append(m.Headers, queueapi.Header{Key: []byte(name), Value: []byte(value)})
	}
	m.Priority = uint8(r.number("priority", r.text("priority"), 0, 0, math.MaxUint8))
	if text := r.text("partition"); text != nil {
		m.Partition = new(int32(r.number("partition", text, 0, 0, math.MaxInt32)))
	}
	if r.wrong != nil {
		return r.wrong
	}
	m.Headers = withTrace(m.Headers, r.traceHeaders())
	published, err := r.store([]queueapi.Message{m})
	if err != nil {
		return err
	}
	r.unsent = published[0].NotStored()
	return r.reply(r.publishedOf(&published[0]), published[0].Err)
}

// store publishes messages. With the parameter repeat it does so only if no job can run twice by that.
func (r *request) store(batch []queueapi.Message) ([]queueapi.Published, error) {
	ctx := r.http.Context()
	topic := r.http.PathValue("name")
	age := r.given("repeat", r.durationParameter("repeat"))
	if r.wrong != nil {
		return nil, r.wrong
	}
	if text := r.http.Header.Get("Fanfold-Retry-Token"); text != "" {
		token, err := queueapi.ParseRetryToken(text)
		if err != nil {
			return nil, err
		}
		published, err := r.queues.PublishWithToken(ctx, r.caller, topic, batch, token, age)
		r.unsent = err != nil
		return published, err
	}
	if age != nil {
		if err := r.queues.CheckRepeat(ctx, r.caller, topic, batch, *age); err != nil {
			return nil, err
		}
		for i := range batch {
			batch[i].Repeated = true
		}
	}
	published, err := r.queues.Publish(ctx, r.caller, topic, batch)
	r.unsent = err != nil
	return published, err
}

func (r *request) publishedOf(p *queueapi.Published) result {
	one := resultOf(p.Err)
	if one.OK {
		one.Partition, one.Offset, one.Warning, one.Duplicate = &p.Partition, &p.Offset, r.rewordWarning(p.Warning), p.Duplicate
		if p.Duplicate || p.Identity.PublishedMillis != 0 {
			one.Identity = p.Identity.Token(p.Duplicate)
		}
		one.Job = queuewire.JobName{Topic: r.http.PathValue("name"), Partition: p.Partition, Offset: p.Offset}.String()
	} else {
		one.Error.Detail = r.reword(one.Error.Detail)
		one.Error.NotStored = p.NotStored()
	}
	return one
}

// message is a message of a batch. Its fields are those of a record in an answer.
type message struct {
	Key           *string         `json:"key"`
	KeyEncoding   string          `json:"key_encoding"`
	Value         *string         `json:"value"`
	ValueEncoding string          `json:"value_encoding"`
	Headers       []*admin.Header `json:"headers"`
	Delay         *durationText   `json:"delay"`
	Priority      uint8           `json:"priority"`
	TTL           *durationText   `json:"ttl"`
	Partition     *int32          `json:"partition"`
	ID            *string         `json:"id"`
}

func (r *request) parseBatch() ([]queueapi.Message, error) {
	var body messages[*message]
	if err := r.decode(&body); err != nil {
		return nil, err
	}
	if !isUnicode(r.body) {
		return nil, errNotUnicode
	}
	batch, trace := make([]queueapi.Message, len(body.Messages)), r.traceHeaders()
	for i, m := range body.Messages {
		if m == nil || slices.Contains(m.Headers, nil) {
			return nil, refuse(queueapi.Invalid, "message %d or one of its headers is null; each must be an object", i)
		}
		batch[i] = queueapi.Message{
			Key: r.bytesOf("key", m.Key, m.KeyEncoding), Value: r.bytesOf("value", m.Value, m.ValueEncoding),
			Delay: r.duration("delay", m.Delay), Priority: m.Priority, Partition: m.Partition,
		}
		batch[i].TTL = r.given("ttl", m.TTL)
		batch[i].ID = r.bytesOf("id", m.ID, "")
		for _, h := range m.Headers {
			batch[i].Headers = append(batch[i].Headers, queueapi.Header{Key: []byte(h.Key), Value: r.bytesOf("the value of a header", h.Value, h.ValueEncoding)})
		}
		batch[i].Headers = withTrace(batch[i].Headers, trace)
	}
	return batch, r.wrong
}

var errNotUnicode = refuse(queueapi.Invalid, `the body is not UTF-8, or has half of a surrogate pair; send such bytes as base64, with "value_encoding": "base64"`)

// isUnicode reports whether the strings of valid JSON are decoded without loss. Package json replaces
// what is not Unicode by U+FFFD, and does not say so.
func isUnicode(text []byte) bool {
	// escaped returns the code of the escape sequence after a backslash, or 0.
	escaped := func(b []byte) rune {
		if len(b) < 5 || b[0] != 'u' {
			return 0
		}
		code, _ := strconv.ParseUint(string(b[1:5]), 16, 16)
		return rune(code)
	}
	for rest := text; ; {
		if _, rest, _ = bytes.Cut(rest, []byte{'\\'}); len(rest) == 0 {
			return utf8.Valid(text)
		}
		if first := escaped(rest); utf16.IsSurrogate(first) {
			if len(rest) < 7 || rest[5] != '\\' || utf16.DecodeRune(first, escaped(rest[6:])) == utf8.RuneError {
				return false
			}
			rest = rest[6:]
		}
		rest = rest[1:]
	}
}

// bytesOf decodes a key or a value. nil stays nil.
func (r *request) bytesOf(name string, text *string, encoding string) []byte {
	switch {
	case encoding != "" && encoding != "base64":
		r.fail("the encoding of %s is %.50q; it must be base64, or left out for text", name, encoding)
	case text == nil:
	case encoding == "":
		return []byte(*text)
	default:
		b, err := base64.StdEncoding.DecodeString(*text)
		if err != nil {
			r.fail("%s is not base64: %v", name, err)
		}
		return b
	}
	return nil
}

func (r *request) publishBatch() error {
	noLeader := r.awaitLeader()
	batch, err := r.parseBatch()
	if err != nil {
		return err
	}
	if noLeader != nil && len(batch) > 0 && len(batch) <= queueapi.MaxBatch {
		return r.answerBatch(slices.Repeat([]result{r.publishedOf(&queueapi.Published{Err: noLeader})}, len(batch)))
	}
	published, err := r.store(batch)
	if err != nil {
		return err
	}
	results := make([]result, len(published))
	for i := range published {
		results[i] = r.publishedOf(&published[i])
	}
	return r.answerBatch(results)
}

func (r *request) read() error {
	partition := r.number("partition", new(r.http.PathValue("partition")), 0, 0, math.MaxInt32)
	offset, most := r.number("offset", r.text("offset"), -1, 0, math.MaxInt64), r.most(queueapi.MaxBatch, queueapi.MaxBatch)
	if r.wrong != nil {
		return r.wrong
	}
	page, err := r.admin.Read(r.http.Context(), r.caller, r.http.PathValue("name"), int32(partition), offset, most)
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, page)
}
