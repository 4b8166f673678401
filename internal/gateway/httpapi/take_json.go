package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// A take is the most frequent call, so its JSON needs no reflection, and a value is copied once. The fuzz
// targets compare this file with encoding/json.

// plainReceipts reads the usual body of a take or an ack: {"FIELD":["RECEIPT",...]} without spaces or escapes.
func plainReceipts(body []byte, field string) (receipts []string, ok bool) {
	const separator = `","`
	list, begins := bytes.CutPrefix(body, []byte(`{"`+field+`":["`))
	list, ends := bytes.CutSuffix(list, []byte(`"]}`))
	if !begins || !ends || bytes.Count(list, []byte(separator)) >= queueapi.MaxBatch {
		return nil, false
	}
	receipts = strings.Split(string(list), separator)
	for _, receipt := range receipts {
		for _, c := range []byte(receipt) {
			if needsEscape(c) || c >= utf8.RuneSelf {
				return nil, false
			}
		}
	}
	return receipts, true
}

// takeAnswer is the answer of a take.
type takeAnswer struct {
	topic            string
	visibility       time.Duration
	maxRunningMillis int64 // 0: no limit
	outcomes         bool  // the worker isolates, and the cluster records attempts
	keepsResults     bool
	isLast           func(*queueapi.Job) bool
	jobs             []queueapi.Job
	acks             []error
	stream           io.Writer // if it is set, the answer is written to it piece by piece, and appendTo returns only the rest
}

func (a *takeAnswer) appendTo(b []byte) ([]byte, error) {
	b = append(b, '{')
	if a.outcomes {
		b = append(b, `"outcomes":true,`...)
	}
	if a.keepsResults {
		b = append(b, `"keep_results":true,`...)
	}
	b = append(b, `"messages":[`...)
	for i := range a.jobs {
		b = a.appendJob(separate(b, i), &a.jobs[i])
	}
	if len(a.acks) > 0 {
		b = append(b, `],"acks":[`...)
	}
	for i, failure := range a.acks {
		b = separate(b, i)
		if failure == nil {
			b = append(b, `{"ok":true}`...)
			continue
		}
		text, err := json.Marshal(resultOf(failure))
		if err != nil {
			return nil, err
		}
		b = append(b, text...)
	}
	return append(b, "]}\n"...), nil
}

// appendJob writes the lease of a job, and then the fields of admin.Record.
func (a *takeAnswer) appendJob(b []byte, j *queueapi.Job) []byte {
	b = appendText(b, `{"job":`, queuewire.JobName{Topic: a.topic, Partition: j.Partition, Offset: j.Offset}.String())
	b = appendText(b, `,"receipt":`, j.Receipt)
	b = appendNumber(b, `,"deliveries":`, int64(j.Deliveries))
	b = appendNumber(b, `,"attempt":`, int64(j.Attempt()))
	if a.isLast(j) {
		b = append(b, `,"last_attempt":true`...)
	}
	if wait := j.IsolationWait(); wait > 0 {
		b = appendNumber(b, `,"run_alone":true,"isolation_wait_ms":`, wait.Milliseconds())
	}
	b = appendNumber(b, `,"visibility_ms":`, a.visibility.Milliseconds())
	if a.maxRunningMillis > 0 {
		b = appendNumber(b, `,"max_running_ms":`, a.maxRunningMillis)
	}
	b = appendText(b, `,"topic":`, a.topic)
	b = appendNumber(b, `,"partition":`, int64(j.Partition))
	b = appendNumber(b, `,"offset":`, j.Offset)
	b = appendNumber(b, `,"timestamp":`, j.Timestamp)
	if j.AppendTime {
		b = append(b, `,"timestamp_type":"append"`...)
	} else {
		b = append(b, `,"timestamp_type":"create"`...)
	}
	b = appendBytes(b, `,"key":`, j.Key, keyInBase64)
	if a.stream != nil && len(j.Value) > 0 {
		b = a.streamValue(b, j.Value)
	} else {
		b = appendBytes(b, `,"value":`, j.Value, valueInBase64)
	}
	if len(j.Headers) == 0 {
		return append(b, '}')
	}
	b = append(b, `,"headers":[`...)
	for i, h := range j.Headers {
		name := h.Key
		if !utf8.Valid(name) {
			name = []byte(string(bytes.Runes(name))) // each wrong byte becomes U+FFFD
		}
		b = appendText(separate(b, i), `{"key":`, name)
		b = appendBytes(b, `,"value":`, h.Value, valueInBase64)
		b = append(b, '}')
	}
	return append(b, "]}"...)
}

// streamedPiece is how many bytes of a value are encoded at a time. Base64 needs a multiple of three.
const streamedPiece = 24 << 10

// streamValue is appendBytes for a value whose JSON, which may be six times as large, must not be in memory.
func (a *takeAnswer) streamValue(b, value []byte) []byte {
	encode, end := appendEscaped[[]byte], `"`
	if !utf8.Valid(value) {
		encode, end = base64.StdEncoding.AppendEncode, `"`+valueInBase64
	}
	b = append(b, `,"value":"`...)
	for piece := range slices.Chunk(value, streamedPiece) {
		b = encode(b, piece)
		_, _ = a.stream.Write(b) // the final flush reports an error
		b = b[:0]
	}
	return append(b, end...)
}

// valueBytes returns the size of all values.
func (a *takeAnswer) valueBytes() (size int) {
	for i := range a.jobs {
		size += len(a.jobs[i].Value)
	}
	return size
}

const (
	keyInBase64   = `,"key_encoding":"base64"`
	valueInBase64 = `,"value_encoding":"base64"`
)

// separate writes the comma before element i of an array.
func separate(b []byte, i int) []byte {
	if i == 0 {
		return b
	}
	return append(b, ',')
}

func appendNumber(b []byte, field string, n int64) []byte {
	return strconv.AppendInt(append(b, field...), n, 10)
}

// appendBytes writes null, text, or base64 followed by the field that says so.
func appendBytes(b []byte, field string, value []byte, inBase64 string) []byte {
	if value != nil && utf8.Valid(value) {
		return appendText(b, field, value)
	}
	b = append(b, field...)
	if value == nil {
		return append(b, "null"...)
	}
	b = base64.StdEncoding.AppendEncode(append(b, '"'), value)
	return append(append(b, '"'), inBase64...)
}

func needsEscape(c byte) bool { return c < ' ' || c == '"' || c == '\\' }

// appendText writes a field whose text is valid UTF-8.
func appendText[T string | []byte](b []byte, field string, text T) []byte {
	b = append(append(b, field...), '"')
	return append(appendEscaped(b, text), '"')
}

func appendEscaped[T string | []byte](b []byte, text T) []byte {
	const hex = "0123456789abcdef"
	done := 0
	for i := range len(text) {
		c := text[i]
		if !needsEscape(c) {
			continue
		}
		b = append(b, text[done:i]...)
		done = i + 1
		if short := strings.IndexByte("\"\\\n\r\t\b\f", c); short >= 0 {
			b = append(b, '\\', `"\nrtbf`[short])
		} else {
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&0xf])
		}
	}
	return append(b, text[done:]...)
}
