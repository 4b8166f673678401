package aws

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

// plain returns a parameter of JSON as encoding/json does, with texts in place of numbers and booleans.
func plain(t *tree, at int32) any {
	n := &t.nodes[at]
	fields, members := map[string]any{}, []any{}
	for child := n.first; child != 0; child = t.nodes[child].next {
		value := plain(t, child)
		fields[string(t.nodes[child].name)], members = value, append(members, value)
	}
	return [...]any{scalar: string(n.text), object: fields, array: members, null: nil}[n.kind]
}

func asTexts(value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name := range v {
			v[name] = asTexts(v[name])
		}
	case []any:
		for i := range v {
			v[i] = asTexts(v[i])
		}
	case json.Number, bool:
		b, _ := json.Marshal(v)
		return string(b)
	}
	return value
}

// FuzzRequest compares both parsers with those of the standard library, reads what actions read, and
// writes the input back.
func FuzzRequest(f *testing.F) {
	for _, seed := range []string{
		`{"a":"x\n\u00e9\ud83d\ude00\"\\", "b":[1,-2.5e3,true,null,{}], "a":{"c":""}}`, `{"a":"\ud800\u0041"}`, ` { } `, `{"a":tru}`, `{"a":"\`,
		`{"MessageAttributes":{"n":{"DataType":"Number.x","StringValue":"1e5"},"fanfold.id":{"DataType":"Binary","BinaryValue":"AA=="}}}`,
		"Action=A&B=x+y%2B&C=%", "MessageAttribute.2.Name=a&MessageAttribute.2.Value.DataType=String&MessageAttribute.2.Value.StringValue=%0D&MessageAttribute.1=",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		var parsed tree
		parsed.reset(true)
		err := parsed.parseJSON(bytes.Clone(input))
		var want map[string]any
		d := json.NewDecoder(bytes.NewReader(input))
		d.UseNumber()
		small := len(input) < maxNodes && bytes.Count(input, []byte("{"))+bytes.Count(input, []byte("[")) < maxDepth
		if small && json.Valid(input) && d.Decode(&want) == nil && want != nil {
			again, _ := json.Marshal(want)
			if lossy := bytes.ContainsRune(again, utf8.RuneError); err != nil || !lossy && !reflect.DeepEqual(plain(&parsed, 0), asTexts(want)) {
				t.Fatalf("JSON: %v, %v; want %v", plain(&parsed, 0), err, want)
			}
		}
		readAttributes(t, &parsed)

		parsed.reset(false)
		err = parsed.parseQuery(bytes.Clone(input))
		if values, wrong := url.ParseQuery(string(input)); wrong == nil && len(input) < maxNodes && !bytes.Contains(input, []byte(".")) && !bytes.Contains(bytes.ToLower(input), []byte("%2e")) {
			for name, all := range values {
				if got := (Params{t: &parsed}).Text(name); err != nil || got != all[len(all)-1] {
					t.Fatalf("Query: %q is %q, %v; want %q", name, got, err, all)
				}
			}
		}
		readAttributes(t, &parsed)
		writeBack(t, input)
	})
}

// readAttributes checks that valid attributes come back from their headers.
func readAttributes(t *testing.T, parsed *tree) {
	all, err := ReadAttributes(Params{t: parsed}.Map("MessageAttributes", "MessageAttribute", "Name", "Value"))
	if again := AttributesOf(AppendHeaders(nil, all)); err == nil && AttributesMD5(again) != AttributesMD5(all) {
		t.Fatalf("%q come back as %q", all, again)
	}
}

func writeBack(t *testing.T, text []byte) {
	if want := utf8.Valid(text) && !strings.ContainsFunc(string(text), func(r rune) bool { return !isTextRune(r) }); IsText(text) != want {
		t.Fatalf("IsText is %v", !want)
	}
	for isJSON, unmarshal := range map[bool]func([]byte, any) error{true: json.Unmarshal, false: xml.Unmarshal} {
		r := Request{JSON: isJSON}
		r.begin("Any", &Service{})
		r.Out.Bytes("Text", text)
		r.Out.Close()
		var got struct{ Text string }
		if err := unmarshal(r.Out.b, &got); err != nil || IsText(text) && got.Text != string(text) {
			t.Fatalf("%s is read as %q, %v", r.Out.b, got.Text, err)
		}
	}
}
