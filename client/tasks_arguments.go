package client

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"unicode/utf8"
)

func invalidArguments(task string, cause error) error {
	return fmt.Errorf("%w for task %q: %w", ErrInvalidArguments, task, cause)
}

var errNoObject = errors.New("the job's value is not a JSON object")

// strictDecoder reads the values of successive jobs as one stream, because a new json.Decoder for each job would
// double the memory that a worker allocates.
type strictDecoder struct {
	*json.Decoder
	input bytes.Reader
}

var strictDecoders = sync.Pool{New: func() any {
	d := &strictDecoder{}
	d.Decoder = json.NewDecoder(&d.input)
	d.DisallowUnknownFields()
	return d
}}

// decodeArguments refuses unknown fields. During a deploy, an old worker would otherwise drop a new argument,
// and acknowledge a job that it has done wrongly.
func decodeArguments(value []byte, args any) error {
	value = bytes.TrimSpace(value)
	if len(value) == 0 {
		value = []byte("{}")
	}
	if value[0] != '{' {
		return errNoObject
	}
	d, _ := strictDecoders.Get().(*strictDecoder)
	d.input.Reset(value)
	end := d.InputOffset() + int64(len(value))
	if err := d.Decode(args); err != nil {
		return err
	}
	if d.InputOffset() != end {
		return errNoObject
	}
	// After an error the decoder is dropped, because it may hold the rest of this job.
	d.input.Reset(nil)
	strictDecoders.Put(d)
	return nil
}

func encodeArguments(args any) ([]byte, error) {
	value, err := json.Marshal(args) // it comes first, because it detects cycles
	if err != nil {
		return nil, err
	}
	if value[0] != '{' {
		return nil, fmt.Errorf("%w; use a struct, or struct{} for no arguments", errNoObject)
	}
	return value, checkLossless(reflect.ValueOf(args))
}

// checkLossless finds the values that encoding/json changes or drops without an error.
func checkLossless(v reflect.Value) error {
	if !v.IsValid() || v.IsZero() {
		return nil
	}
	methods := reflect.Zero(reflect.PointerTo(v.Type())).Interface()
	switch methods.(type) {
	case json.Unmarshaler, encoding.TextUnmarshaler: // the type has its own format, as time.Time does
		return nil
	case json.Marshaler, encoding.TextMarshaler:
		return fmt.Errorf("%s has a method to marshal it, but none to unmarshal it", v.Type())
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return errors.New("the string is not valid UTF-8; use []byte")
		}
	case reflect.Interface:
		switch v.Interface().(type) {
		case bool, float64, string, []any, map[string]any:
			return checkLossless(v.Elem())
		}
		return fmt.Errorf("a value of type %s in an interface would arrive as another type; declare its type", v.Elem().Type())
	case reflect.Pointer:
		return checkLossless(v.Elem())
	case reflect.Struct:
		return checkStructFields(v)
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return nil
		}
		for key, item := range v.Seq2() {
			if err := errors.Join(checkLossless(key), checkLossless(item)); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkStructFields(v reflect.Value) error {
	for i := range v.NumField() {
		field := v.Type().Field(i)
		if field.Tag.Get("json") == "-" || v.Field(i).IsZero() {
			continue
		}
		promotesFields := field.Anonymous && field.Type.Kind() == reflect.Struct
		if !field.IsExported() && !promotesFields {
			return fmt.Errorf(`%s: the field would be lost; export it, or tag it with json:"-"`, field.Name)
		}
		if err := checkLossless(v.Field(i)); err != nil {
			return fmt.Errorf("%s: %w", field.Name, err)
		}
	}
	return nil
}
