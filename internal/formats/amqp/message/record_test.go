package message

import (
	"bytes"
	"math"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/protocol/record"
)

// A message comes back with the same bytes, and any record gives headers that a client can read.
func FuzzRecords(f *testing.F) {
	headers := frame.Table{"n": int16(-3), "nan": math.NaN(), "amqp.types": "x", "fanfold.ttl": "5", "a": []any{true}, "null": nil, "": ""}
	f.Add((&frame.Properties{frame.Headers: headers.Append(nil), frame.Priority: {3}, frame.ContentType: {}}).Append(nil), []byte("F"))
	f.Add((&frame.Properties{frame.Headers: {}}).Append(nil), []byte("*"))
	f.Fuzz(func(t *testing.T, b, types []byte) {
		var back Message
		back.FromRecord("q", nil, nil, []record.RecordHeader{{Key: []byte(headerTypes), Value: types}, {Key: []byte("h"), Value: b}})
		if err := frame.CheckTable(back.Properties[frame.Headers]); err != nil {
			t.Fatal(err)
		}
		Readable([]record.RecordHeader{{Key: []byte(headerTypes), Value: types}, {Key: []byte("h"), Value: b}})
		m := Message{Exchange: "x"}
		if m.Properties.Parse(b) != nil {
			return
		}
		key, all := m.Record()
		if back.FromRecord("q", key, nil, all); !bytes.Equal(back.Properties.Append(nil), b) || back.Exchange != "x" || back.Key != "" {
			t.Errorf("%+v became %+v", m, back)
		}
	})
}
