package main

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"unicode"
)

// writeJSON writes v to standard output, indented.
func (a *app) writeJSON(v any) error {
	line, err := marshalJSON(v)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	if err := json.Indent(&out, line, "", "  "); err != nil {
		return err
	}
	_, err = a.stdout.Write(out.Bytes())
	return err
}

// writeJSONLine writes v as one line.
func writeJSONLine(out io.Writer, v any) error {
	line, err := marshalJSON(v)
	if err != nil {
		return err
	}
	_, err = out.Write(line)
	return err
}

// marshalJSON encodes v, and ends with a newline. All names have the form start_offset, and the
// same thing has the same name everywhere. If a verb was released with another name, it has both.
func marshalJSON(v any) ([]byte, error) {
	var plain, out bytes.Buffer
	encoder := json.NewEncoder(&plain)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return nil, err
	}
	if err := respell(&out, plain.Bytes()); err != nil {
		return nil, err
	}
	out.WriteByte('\n')
	return out.Bytes(), nil
}

// otherNames has names of releases, for things that have another name elsewhere.
var otherNames = map[string]string{
	"adding": "adding_replicas", "removing": "removing_replicas", "pos": "position", "origin": "source", "size_bytes": "bytes",
}

// commonName returns the common name for a name of a release.
func commonName(name string) string {
	if other := otherNames[name]; other != "" {
		return other
	}
	var out strings.Builder
	for i, r := range name {
		switch {
		case r == '.':
			r = '_'
		case unicode.IsUpper(r) && i > 0:
			out.WriteByte('_')
		}
		out.WriteRune(unicode.ToLower(r))
	}
	return out.String()
}

// respell copies JSON and adds the common names.
func respell(out *bytes.Buffer, data []byte) error {
	data = bytes.TrimSpace(data)
	if data[0] != '{' && data[0] != '[' {
		out.Write(data)
		return nil
	}
	in := json.NewDecoder(bytes.NewReader(data))
	if _, err := in.Token(); err != nil {
		return err
	}
	out.WriteByte(data[0])
	for first := true; in.More(); first = false {
		if !first {
			out.WriteByte(',')
		}
		name := ""
		if data[0] == '{' {
			token, err := in.Token()
			if err != nil {
				return err
			}
			name = token.(string)
		}
		var value json.RawMessage
		if err := in.Decode(&value); err != nil {
			return err
		}
		var spelled bytes.Buffer
		if err := respell(&spelled, value); err != nil {
			return err
		}
		if data[0] == '{' {
			out.WriteString(`"` + name + `":`)
			if common := commonName(name); common != name {
				out.Write(spelled.Bytes())
				out.WriteString(`,"` + common + `":`)
			}
		}
		out.Write(spelled.Bytes())
	}
	out.WriteByte(data[len(data)-1])
	return nil
}
