package frame

import (
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/binread"
)

// Table is a field table. Its values are bool, int8, uint8, int16, uint16, int32, uint32, int64, float32,
// float64, Decimal, string, []byte, []any, Timestamp, Table or nil.
type Table map[string]any

// Decimal is Value divided by ten to the power of Scale.
type Decimal struct {
	Scale uint8
	Value uint32
}

// Timestamp is seconds since 1970. Any number is allowed.
type Timestamp uint64

// MaxDepth is how deep tables and arrays may be nested.
const MaxDepth = 32

// Field is an entry of a table, as it was sent.
type Field struct {
	Name  []byte
	Type  byte
	Value []byte // without the size that some types begin with
}

// Width returns the bytes of a value of a type. It is -1 if the value begins with its size.
func Width(kind byte) (bytes int, known bool) {
	switch kind {
	case 'V':
		return 0, true
	case 't', 'b', 'B':
		return 1, true
	case 's', 'u':
		return 2, true
	case 'I', 'i', 'f':
		return 4, true
	case 'D':
		return 5, true
	case 'l', 'L', 'd', 'T':
		return 8, true
	case 'S', 'x', 'A', 'F':
		return -1, true
	}
	return 0, false
}

// readField reads the next entry of a table, or without a name that of an array.
func readField(r *binread.Reader, named bool) (f Field) {
	if named {
		f.Name = r.Take(int(r.Uint8()))
	}
	f.Type = r.Uint8()
	n, known := Width(f.Type)
	if !known {
		r.Fail(fmt.Errorf("field %q has the unknown type %q", f.Name, f.Type))
	}
	if n < 0 {
		n = r.Bound(uint64(r.Uint32()), 1)
	}
	f.Value = r.Take(n)
	return f
}

// CheckTable returns an error unless b is the entries of a table.
func CheckTable(b []byte) error { return check(b, true, 1) }

func check(b []byte, named bool, depth int) error {
	if depth > MaxDepth {
		return fmt.Errorf("tables and arrays are nested more than %d deep", MaxDepth)
	}
	r := binread.Reader{Rest: b}
	for len(r.Rest) > 0 {
		if f := readField(&r, named); r.Err == nil && (f.Type == 'F' || f.Type == 'A') {
			if err := check(f.Value, f.Type == 'F', depth+1); err != nil {
				return err
			}
		}
	}
	return r.Err
}

// Fields walks the entries of a table that CheckTable accepts.
func Fields(table []byte) iter.Seq[Field] {
	return func(yield func(Field) bool) {
		for r := (binread.Reader{Rest: table}); len(r.Rest) > 0; {
			if f := readField(&r, true); r.Err != nil || !yield(f) {
				return
			}
		}
	}
}

// Find returns the first entry with a name.
func Find(table []byte, name string) (Field, bool) {
	for f := range Fields(table) {
		if string(f.Name) == name {
			return f, true
		}
	}
	return Field{}, false
}

// ParseTable reads the entries of a table. Of several with one name the first counts. An empty table is nil.
func ParseTable(b []byte) (Table, error) {
	if err := CheckTable(b); err != nil || len(b) == 0 {
		return nil, err
	}
	return decodeTable(b), nil
}

func decodeTable(b []byte) Table {
	t := Table{}
	for f := range Fields(b) {
		if _, has := t[string(f.Name)]; !has {
			t[string(f.Name)] = f.Decode()
		}
	}
	return t
}

// Decode returns the value of an entry of a table that CheckTable accepts.
func (f Field) Decode() any {
	r := binread.Reader{Rest: f.Value}
	switch f.Type {
	case 't':
		return r.Uint8() != 0
	case 'b':
		return int8(r.Uint8())
	case 'B':
		return r.Uint8()
	case 's':
		return int16(r.Uint16())
	case 'u':
		return r.Uint16()
	case 'I':
		return int32(r.Uint32())
	case 'i':
		return r.Uint32()
	case 'l', 'L':
		return int64(r.Uint64())
	case 'f':
		return math.Float32frombits(r.Uint32())
	case 'd':
		return math.Float64frombits(r.Uint64())
	case 'D':
		return Decimal{r.Uint8(), r.Uint32()}
	case 'T':
		return Timestamp(r.Uint64())
	case 'S':
		return string(f.Value)
	case 'x':
		return slices.Clone(f.Value)
	case 'F':
		return decodeTable(f.Value)
	case 'A':
		all := []any{}
		for len(r.Rest) > 0 {
			all = append(all, readField(&r, false).Decode())
		}
		return all
	}
	return nil
}

// Append appends the entry to those of a table.
func (f Field) Append(b []byte) []byte {
	b = append(appendShort(b, f.Name), f.Type)
	if n, _ := Width(f.Type); n < 0 {
		return appendLong(b, f.Value)
	}
	return append(b, f.Value...)
}

// Append appends the entries, sorted by name. So equal tables have equal bytes.
func (t Table) Append(b []byte) []byte {
	for _, name := range slices.Sorted(maps.Keys(t)) {
		b = AppendField(b, name, t[name])
	}
	return b
}

// AppendField appends an entry to those of a table. A value of a type that no Table has becomes null.
func AppendField(b []byte, name string, value any) []byte {
	return appendValue(appendShort(b, name), value)
}

func appendValue(b []byte, value any) []byte {
	order := binary.BigEndian
	switch v := value.(type) {
	case bool:
		return Writer{b: append(b, 't')}.Bits(v).b
	case int8:
		return append(b, 'b', byte(v))
	case uint8:
		return append(b, 'B', v)
	case int16:
		return order.AppendUint16(append(b, 's'), uint16(v))
	case uint16:
		return order.AppendUint16(append(b, 'u'), v)
	case int32:
		return order.AppendUint32(append(b, 'I'), uint32(v))
	case uint32:
		return order.AppendUint32(append(b, 'i'), v)
	case int64:
		return order.AppendUint64(append(b, 'l'), uint64(v))
	case float32:
		return order.AppendUint32(append(b, 'f'), math.Float32bits(v))
	case float64:
		return order.AppendUint64(append(b, 'd'), math.Float64bits(v))
	case Decimal:
		return order.AppendUint32(append(b, 'D', v.Scale), v.Value)
	case Timestamp:
		return order.AppendUint64(append(b, 'T'), uint64(v))
	case string:
		return appendLong(append(b, 'S'), v)
	case []byte:
		return appendLong(append(b, 'x'), v)
	case Table:
		return appendSized(append(b, 'F'), v.Append)
	case map[string]any: // as JSON is decoded
		return appendValue(b, Table(v))
	case []any:
		return appendSized(append(b, 'A'), func(b []byte) []byte {
			for _, one := range v {
				b = appendValue(b, one)
			}
			return b
		})
	}
	return append(b, 'V')
}

// Integer returns a value as a number, if it is a whole number of any width.
func Integer(value any) (int64, bool) {
	switch v := value.(type) {
	case int8:
		return int64(v), true
	case uint8:
		return int64(v), true
	case int16:
		return int64(v), true
	case uint16:
		return int64(v), true
	case int32:
		return int64(v), true
	case uint32:
		return int64(v), true
	case int64:
		return v, true
	}
	return 0, false
}

// Equal reports whether two values are the same. The widths of whole numbers do not count.
func Equal(a, b any) bool {
	if m, ok := Integer(a); ok {
		n, ok := Integer(b)
		return ok && m == n
	}
	if s, ok := a.(string); ok {
		t, ok := b.(string)
		return ok && s == t
	}
	return slices.Equal(appendValue(nil, a), appendValue(nil, b))
}

var typeNames = map[byte]string{
	't': "bool", 'b': "byte", 'B': "unsignedbyte", 's': "short", 'u': "unsignedshort", 'I': "signedint", 'i': "unsignedint", 'l': "long",
	'f': "float", 'd': "double", 'D': "decimal", 'T': "timestamp", 'S': "longstr", 'x': "binary", 'F': "table", 'A': "array", 'V': "void",
}

// TypeName returns what RabbitMQ's errors call the type of a value.
func TypeName(value any) string { return typeNames[appendValue(nil, value)[0]] }
