package amqp

import (
	"bytes"
	"encoding/json"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// TableOf returns a JSON object as a table of AMQP.
func TableOf(object map[string]any) Table {
	t := make(Table, len(object))
	for name, value := range object {
		t[name] = valueOfJSON(value)
	}
	return t
}

func valueOfJSON(value any) any {
	switch v := value.(type) {
	case map[string]any:
		if decoded, ok := decodedValue(v); ok {
			return decoded
		}
		return TableOf(v)
	case []any:
		values := make([]any, len(v))
		for i := range v {
			values[i] = valueOfJSON(v[i])
		}
		return values
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		f, _ := v.Float64() // out of range it is infinite
		return f
	}
	return value
}

// sameInJSON reports whether RabbitMQ's definitions have one text for two values. They cannot tell the types of numbers apart.
func sameInJSON(stored, asked any) bool {
	if _, isText := asked.(string); isText {
		return frame.Equal(stored, asked)
	}
	if f, ok := stored.(float32); ok && frame.Equal(float64(f), asked) { // the management API shows it with all digits
		return true
	}
	first, err := json.Marshal(stored)
	second, wrong := json.Marshal(asked)
	return err == nil && wrong == nil && bytes.Equal(first, second)
}
