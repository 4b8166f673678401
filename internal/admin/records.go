package admin

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Record is a record in JSON. Bytes that are not UTF-8 are written in base64, and the encoding
// beside them is "base64". Otherwise there is no encoding.
type Record struct {
	Topic         string   `json:"topic"`
	Partition     int32    `json:"partition"`
	Offset        int64    `json:"offset"`
	Timestamp     int64    `json:"timestamp"` // ms since 1970
	TimestampType string   `json:"timestamp_type"`
	Key           *string  `json:"key"`
	KeyEncoding   string   `json:"key_encoding,omitempty"`
	Value         *string  `json:"value"`
	ValueEncoding string   `json:"value_encoding,omitempty"`
	Headers       []Header `json:"headers,omitempty"`
}

// Header is a header of a Record.
type Header struct {
	Key           string  `json:"key"`
	Value         *string `json:"value"`
	ValueEncoding string  `json:"value_encoding,omitempty"`
}

// RecordOf returns a record as JSON has it.
func RecordOf(r *kgo.Record) Record {
	j := Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), TimestampType: "create"}
	if r.Attrs.TimestampType() == 1 {
		j.TimestampType = "append"
	}
	j.Key, j.KeyEncoding = TextOf(r.Key)
	j.Value, j.ValueEncoding = TextOf(r.Value)
	for _, h := range r.Headers {
		header := Header{Key: h.Key}
		header.Value, header.ValueEncoding = TextOf(h.Value)
		j.Headers = append(j.Headers, header)
	}
	return j
}

// TextOf returns bytes as text, and their encoding, as in a Record. Null stays nil.
func TextOf(b []byte) (text *string, encoding string) {
	if b == nil {
		return nil, ""
	}
	s := string(b)
	if !utf8.ValidString(s) {
		s, encoding = base64.StdEncoding.EncodeToString(b), "base64"
	}
	return &s, encoding
}

// Decode returns a record with the key, the value and the headers of j.
func (j *Record) Decode() (*kgo.Record, error) {
	var failed error
	decode := func(text *string, encoding string) []byte {
		switch {
		case text == nil:
			return nil
		case encoding == "":
			return []byte(*text)
		case encoding != "base64":
			failed = fmt.Errorf("the encoding %q is not known; there is only base64", encoding)
		}
		b, err := base64.StdEncoding.DecodeString(*text)
		failed = cmp.Or(failed, err)
		return b
	}
	r := &kgo.Record{Key: decode(j.Key, j.KeyEncoding), Value: decode(j.Value, j.ValueEncoding)}
	for _, h := range j.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Key, Value: decode(h.Value, h.ValueEncoding)})
	}
	return r, failed
}
