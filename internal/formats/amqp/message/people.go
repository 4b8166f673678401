package message

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/protocol/record"
)

// This file is for people who read or edit the record of a message.

func indexOf(headers []record.RecordHeader, name string) int {
	return slices.IndexFunc(headers, func(h record.RecordHeader) bool { return string(h.Key) == name })
}

// entries yields the place and the type of each header that FromRecord makes an entry of the message's headers.
func entries(headers []record.RecordHeader) iter.Seq2[int, byte] {
	return func(yield func(int, byte) bool) {
		var types []byte
		if i := indexOf(headers, headerTypes); i >= 0 {
			types = headers[i].Value
		}
		var unused Message
		own := indexOf(headers, headerKey) >= 0
		for i, h := range headers {
			if _, ok := unused.entryName(h, own); !ok {
				continue
			}
			kind := byte('S')
			if len(types) > 0 {
				kind, types = types[0], types[1:]
			}
			if !yield(i, kind) {
				return
			}
		}
	}
}

// KeepTypes gives each of the edited headers the type that it had in the original. A new one is a string.
// If the types themselves were edited, they stay as they are.
func KeepTypes(original, edited []record.RecordHeader) {
	before, after := indexOf(original, headerTypes), indexOf(edited, headerTypes)
	if before < 0 || after < 0 || !bytes.Equal(original[before].Value, edited[after].Value) {
		return
	}
	known := map[string][]byte{} // a name may come twice
	for i, kind := range entries(original) {
		known[string(original[i].Key)] = append(known[string(original[i].Key)], kind)
	}
	types := []byte{}
	for i := range entries(edited) {
		kind, name := byte('S'), string(edited[i].Key)
		if kinds := known[name]; len(kinds) > 0 {
			kind, known[name] = kinds[0], kinds[1:]
		}
		types = append(types, kind)
	}
	edited[after].Value = types
}

// Readable returns the arrays and tables among the headers, such as x-death, as JSON, by their places.
func Readable(headers []record.RecordHeader) map[int][]byte {
	texts := map[int][]byte{}
	for i, kind := range entries(headers) {
		if kind != 'A' && kind != 'F' {
			continue
		}
		for f := range frame.Fields(appendEntry(nil, nil, kind, headers[i].Value)) {
			if text, err := json.Marshal(withTimes(f.Decode())); err == nil && f.Type == kind { // JSON has no NaN
				texts[i] = text
			}
		}
	}
	return texts
}

// withTimes replaces the timestamps in a decoded value by text.
func withTimes(value any) any {
	switch v := value.(type) {
	case frame.Timestamp:
		if v < 1<<35 { // some clients write milliseconds
			return time.Unix(int64(v), 0).UTC().Format(time.RFC3339)
		}
	case []any:
		for i := range v {
			v[i] = withTimes(v[i])
		}
	case frame.Table:
		for name := range v {
			v[name] = withTimes(v[name])
		}
	}
	return value
}
