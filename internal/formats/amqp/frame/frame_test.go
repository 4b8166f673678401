package frame

import (
	"bytes"
	"reflect"
	"testing"
)

var everyType = Table{
	"t": true, "b": int8(-1), "B": uint8(2), "s": int16(-3), "u": uint16(4), "I": int32(-5), "i": uint32(6), "l": int64(-7), "f": float32(0.5), "d": 0.25,
	"D": Decimal{2, 314}, "S": "text", "x": []byte{0}, "A": []any{"a", nil}, "T": Timestamp(1 << 63), "F": Table{"in": "side"}, "V": nil,
}

func TestTablesComeBack(t *testing.T) {
	if got, err := ParseTable(everyType.Append(nil)); err != nil || !reflect.DeepEqual(got, everyType) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestNestingIsLimited(t *testing.T) {
	table := Table{"a": nil}
	for depth := 1; depth <= MaxDepth+1; depth, table = depth+1, (Table{"a": table}) {
		if err := CheckTable(table.Append(nil)); (err != nil) != (depth > MaxDepth) {
			t.Errorf("depth %d: %v", depth, err)
		}
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(Begin(nil, 1, QueueDeclare).Table(everyType).End())
	f.Add(AppendContent(nil, 1, &Properties{Headers: everyType.Append(nil), Priority: {3}, ReplyTo: {}}, []byte("body"), 4096))
	f.Fuzz(func(t *testing.T, b []byte) {
		frame, size, err := Parse(b, 4096)
		if err != nil || size > len(b) {
			return
		}
		_, a := ParseMethod(frame.Payload)
		if table := a.Table(); a.Err == nil && CheckTable(table.Append(nil)) != nil {
			t.Errorf("%v cannot be read again", table)
		}
		var p Properties
		if _, _, raw, err := ParseHeader(frame.Payload); err == nil && p.Parse(raw) == nil && !bytes.Equal(p.Append(nil), raw) {
			t.Errorf("the properties %x became %x", raw, p.Append(nil))
		}
	})
}
