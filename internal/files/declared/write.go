package declared

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"
)

// WriteYAML writes the file. It goes through JSON, so that both forms have the same fields.
func (f *File) WriteYAML(to io.Writer) error {
	text, err := json.Marshal(f)
	if err != nil {
		return err
	}
	in := json.NewDecoder(bytes.NewReader(text))
	in.UseNumber()
	out := yaml.NewEncoder(to)
	out.SetIndent(2)
	return cmp.Or(out.Encode(nextNode(in)), out.Close())
}

// nextNode reads one value of valid JSON, and keeps the order of its fields.
func nextNode(in *json.Decoder) *yaml.Node {
	token, _ := in.Token()
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}
	switch token := token.(type) {
	case nil:
		n.Value = "null"
	case string:
		n.Tag = "!!str"
		if token == "<<" || strings.ContainsAny(token, "\n\u2028\u2029") { // only quotes keep these as they are
			n.Style = yaml.DoubleQuotedStyle
		}
	case json.Delim:
		n = &yaml.Node{Kind: yaml.SequenceNode}
		if token == '{' {
			n.Kind = yaml.MappingNode
		}
		for in.More() {
			n.Content = append(n.Content, nextNode(in))
		}
		_, _ = in.Token() // the closing bracket
	}
	return n
}

// DecodeJSON reads JSON that may have [Arguments], without rounding their numbers. It refuses unknown fields.
func DecodeJSON(text []byte, into any) error {
	in := json.NewDecoder(bytes.NewReader(text))
	in.UseNumber()
	in.DisallowUnknownFields()
	return in.Decode(into)
}
