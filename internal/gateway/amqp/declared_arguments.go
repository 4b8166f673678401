package amqp

import (
	"encoding/base64"
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// encodedKey is the only key of a map in a file that stands for a value which JSON lacks, such as a decimal. Its
// value is the type and the bytes of AMQP, in Base64. A headers exchange matches only the same type.
const encodedKey = "$amqp"

// ArgumentsInFile returns a table as a file has it. [TableOf] gives equal values back.
func ArgumentsInFile(t Table) declared.Arguments {
	arguments := declared.Arguments{}
	for name, value := range t {
		if n, ok := frame.Integer(value); ok { // its width counts only inside a list or a table
			value = n
		}
		arguments[name] = valueInFile(value)
	}
	return arguments
}

func valueInFile(value any) any {
	switch v := value.(type) {
	case nil, bool:
		return v
	case int64:
		return json.Number(strconv.FormatInt(v, 10))
	case string:
		if utf8.ValidString(v) {
			return v
		}
	case float64:
		if !math.IsNaN(v) && !math.IsInf(v, 0) {
			return floatInFile(v)
		}
	case []any:
		all := []any{}
		for _, element := range v {
			all = append(all, valueInFile(element))
		}
		return all
	case Table:
		if _, ambiguous := v[encodedKey]; !ambiguous {
			all := map[string]any{}
			for name, element := range v {
				all[name] = valueInFile(element)
			}
			return all
		}
	}
	field := frame.AppendField(nil, "", value)
	return map[string]any{encodedKey: base64.StdEncoding.EncodeToString(field[1:])} // without the empty name
}

func floatInFile(f float64) json.Number {
	text := strconv.FormatFloat(f, 'g', -1, 64)
	if !strings.ContainsAny(text, ".e") {
		text += ".0"
	}
	return json.Number(text)
}

// decodedValue returns the value that a map with encodedKey stands for. Any other map is a table.
func decodedValue(object map[string]any) (value any, ok bool) {
	text, encoded := object[encodedKey].(string)
	if !encoded || len(object) > 1 {
		return nil, false
	}
	field, notBase64 := base64.StdEncoding.DecodeString(text)
	t, err := frame.ParseTable(append([]byte{0}, field...))
	return t[""], notBase64 == nil && err == nil && len(t) == 1
}
