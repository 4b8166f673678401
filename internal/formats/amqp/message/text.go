package message

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// Numbers and truth values are text in a record, so that other protocols can read them. Decimals, arrays
// and tables keep the bytes of AMQP.

// rawType stands for a value that no text gives back, such as a NaN. The record has its type and its bytes.
const rawType = '*'

// textOf returns the value of a record's header for an entry, and its letter in headerTypes.
func textOf(f frame.Field) (kind byte, text []byte) {
	switch n := unsigned(f.Value[:min(len(f.Value), 8)]); f.Type {
	case 'V':
		return f.Type, nil
	case 'b', 's', 'I', 'l', 'L':
		shift := 64 - 8*len(f.Value)
		return f.Type, strconv.AppendInt(nil, int64(n<<shift)>>shift, 10)
	case 'B', 'u', 'i', 'T':
		return f.Type, strconv.AppendUint(nil, n, 10)
	case 't':
		text = strconv.AppendBool(nil, n != 0)
	case 'f':
		text = strconv.AppendFloat(nil, float64(math.Float32frombits(uint32(n))), 'g', -1, 32)
	case 'd':
		text = strconv.AppendFloat(nil, math.Float64frombits(n), 'g', -1, 64)
	default:
		if f.Value == nil {
			return f.Type, []byte{}
		}
		return f.Type, f.Value
	}
	if back, _ := valueOf(f.Type, text); !bytes.Equal(back, f.Value) {
		return rawType, append([]byte{f.Type}, f.Value...)
	}
	return f.Type, text
}

// valueOf undoes textOf.
func valueOf(kind byte, text []byte) (value []byte, ok bool) {
	width, known := frame.Width(kind)
	switch kind {
	case 'b', 's', 'I', 'l', 'L':
		return parseNumber(text, width, true)
	case 'B', 'u', 'i', 'T':
		return parseNumber(text, width, false)
	case 't':
		if string(text) == "true" {
			return []byte{1}, true
		}
		return []byte{0}, string(text) == "false"
	case 'f':
		n, err := strconv.ParseFloat(string(text), 32)
		return binary.BigEndian.AppendUint32(nil, math.Float32bits(float32(n))), err == nil
	case 'd':
		n, err := strconv.ParseFloat(string(text), 64)
		return binary.BigEndian.AppendUint64(nil, math.Float64bits(n)), err == nil
	}
	return text, known && (width < 0 || width == len(text))
}

// appendEntry appends an entry to a table. Anybody may write the record, so a value that does not have
// its type becomes a string.
func appendEntry(table, name []byte, kind byte, text []byte) []byte {
	var ok bool
	f := frame.Field{Name: name, Type: kind}
	switch {
	case text == nil:
		f.Type, ok = 'V', true
	case kind == rawType && len(text) > 1:
		width, _ := frame.Width(text[0])
		f.Type, f.Value, ok = text[0], text[1:], width == len(text)-1
	default:
		f.Value, ok = valueOf(kind, text)
	}
	if ok {
		if longer := f.Append(table); kind != 'A' && kind != 'F' || frame.CheckTable(longer[len(table):]) == nil {
			return longer
		}
	}
	return frame.Field{Name: name, Type: 'S', Value: text}.Append(table)
}

func unsigned(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

// parseNumber returns a number as that many bytes.
func parseNumber(text []byte, width int, signed bool) (value []byte, ok bool) {
	var n uint64
	var err error
	if signed {
		var i int64
		i, err = strconv.ParseInt(string(text), 10, 8*width)
		n = uint64(i)
	} else {
		n, err = strconv.ParseUint(string(text), 10, 8*width)
	}
	return binary.BigEndian.AppendUint64(nil, n)[8-width:], err == nil
}
