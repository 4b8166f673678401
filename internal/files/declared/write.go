package declared

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// Comment says what an export leaves out.
type Comment struct {
	Part  string `json:"part"`            // the list of the file in which it stands
	Entry string `json:"entry,omitempty"` // the ID of the entry that it is about; without one in the file, it stands above the list
	Text  string `json:"text"`
	// Kind is set if programs act on the comment. Programs up to 0.7 refuse the field.
	Kind CommentKind `json:"kind,omitempty"`
}

// CommentKind is a fact about an entry that a file cannot declare.
type CommentKind string

// The kinds. Their values are stored.
const (
	IsPaused      CommentKind = "paused"      // a queue or a schedule is paused
	HasSecretPush CommentKind = "secret_push" // a queue's push is left out, because its URL may have a secret
	HasSecretURL  CommentKind = "secret_url"  // a subscription is left out for the same reason
)

// kindTexts must not change, because mirrors up to 0.7 recognise the kinds by them, and so does InferKinds.
var kindTexts = map[CommentKind]string{
	IsPaused:      "is paused, which a file cannot say",
	HasSecretPush: "has a push that is left out, because its URL may have a secret",
	HasSecretURL:  "is left out, because its URL may have a secret",
}

// On returns the comment of this kind about a thing.
func (k CommentKind) On(t Thing) Comment {
	c := CommentOn(t, "%s", kindTexts[k])
	c.Kind = k
	return c
}

// InferKinds sets the kinds of comments from their texts. It is only for exports that have no kinds: those of
// brokers up to 0.7, and those that were stored below feature level 15.
func InferKinds(comments []Comment) {
	for i := range comments {
		// The text of HasSecretPush ends with that of HasSecretURL, so the order matters.
		for _, kind := range []CommentKind{IsPaused, HasSecretPush, HasSecretURL} {
			if strings.HasSuffix(comments[i].Text, kindTexts[kind]) {
				comments[i].Kind = kind
				break
			}
		}
	}
}

// WithoutKinds returns a copy of comments that programs up to 0.7 accept.
func WithoutKinds(comments []Comment) []Comment {
	comments = slices.Clone(comments)
	for i := range comments {
		comments[i].Kind = ""
	}
	return comments
}

// SameAs reports whether two comments state the same fact, possibly in the words of different releases.
func (c Comment) SameAs(other Comment) bool {
	return c == other || c.Kind != "" && c.Kind == other.Kind && c.Entry == other.Entry
}

// SubscribedTopic returns the SNS topic of the subscription that a comment is about.
func (c Comment) SubscribedTopic() string {
	var ref Ref
	_, _ = fmt.Sscanf(c.Entry, "%q %q %q", &ref.Kind, &ref.VirtualHost, &ref.Name) // see Entry.ID
	topic, _, _ := strings.Cut(ref.Name, " -> ")
	return topic
}

// CommentOn returns a comment that begins with the name of a thing.
func CommentOn(t Thing, format string, args ...any) Comment {
	e := EntryOf(t)
	c := Comment{Entry: e.ID(), Text: e.String() + " " + fmt.Sprintf(format, args...)}
	for _, part := range fieldsOf(reflect.TypeFor[File]()) {
		if part.Type.Elem() == reflect.TypeOf(t) {
			c.Part = part.name
		}
	}
	return c
}

// line returns the comment as one line. A name with a line break must not end it.
func (c Comment) line() string {
	return "# " + strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, c.Text) + "\n"
}

// WriteYAML writes the file.
func (f *File) WriteYAML(to io.Writer, comments ...Comment) error {
	var text bytes.Buffer
	for _, part := range fieldsOf(reflect.TypeFor[File]()) {
		if err := writePart(&text, part.name, reflect.ValueOf(f).Elem().FieldByIndex(part.Index), comments); err != nil {
			return err
		}
	}
	if len(f.Entries()) == 0 {
		text.WriteString("{}\n")
	}
	_, err := text.WriteTo(to)
	return err
}

// writePart writes one list with its comments. It goes through JSON, so that both forms have the same fields.
func writePart(to *bytes.Buffer, name string, things reflect.Value, comments []Comment) error {
	text, err := json.Marshal(map[string]any{name: things.Interface()})
	if err != nil {
		return err
	}
	in := json.NewDecoder(bytes.NewReader(text))
	in.UseNumber()
	root := nextNode(in)
	byID := map[string]*yaml.Node{}
	for i, n := range root.Content[1].Content {
		byID[EntryOf(things.Index(i).Interface().(Thing)).ID()] = n
	}
	for _, c := range comments {
		if n := byID[c.Entry]; n != nil {
			n.HeadComment = strings.TrimSpace(n.HeadComment + "\n" + c.line())
		} else if c.Part == name {
			to.WriteString(c.line())
		}
	}
	if things.Len() == 0 {
		return nil
	}
	out := yaml.NewEncoder(to)
	out.SetIndent(2)
	return cmp.Or(out.Encode(root), out.Close())
}

// needsQuotes matches the texts that some reader takes for something else. The library knows only its own rules, and
// many readers follow YAML 1.1.
var needsQuotes = []*regexp.Regexp{
	regexp.MustCompile(`(?i)^(=|<<|y|n|yes|no|on|off|true|false|null|[-+]?\.(inf|nan))$`),
	regexp.MustCompile(`(?i)^[-+]?(0[box][0-9a-f_,]+|[0-9._][0-9._,:]*(e[-+]?[0-9]+)?)$`), // also 1:30, which is 90
	regexp.MustCompile(`^[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}`),
	regexp.MustCompile(`^:`), // a symbol in Ruby
	regexp.MustCompile(`[\t\n\r\x{85}\x{2028}\x{2029}]`),
}

// portableNumber gives a number with an exponent the point and the sign without which it is a text in YAML 1.1.
func portableNumber(n json.Number) string {
	digits, exponent, found := strings.Cut(strings.ToLower(string(n)), "e")
	if !found {
		return digits
	}
	if !strings.Contains(digits, ".") {
		digits += ".0"
	}
	if !strings.ContainsAny(exponent, "+-") {
		exponent = "+" + exponent
	}
	return digits + "e" + exponent
}

// nextNode reads one value of valid JSON, and keeps the order of its fields.
func nextNode(in *json.Decoder) *yaml.Node {
	token, _ := in.Token()
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}
	switch token := token.(type) {
	case nil:
		n.Value = "null"
	case json.Number:
		n.Value = portableNumber(token)
	case string:
		n.Tag = "!!str"
		if slices.ContainsFunc(needsQuotes, func(r *regexp.Regexp) bool { return r.MatchString(token) }) {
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
