package declared

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/fanfold/fanfold/internal/text/units"
)

// reader fills the structs from YAML's nodes. The library could do that, but it would suggest no names, keep no
// lines, read 1.5 as 1, and take a missing value for a missing field.
type reader struct {
	secrets  Secrets
	mistakes Mistakes
	expanded int // bytes
	entries  int
	lines    map[string]int // of the thing that is being read
}

func (r *reader) fail(line int, format string, args ...any) {
	if len(r.mistakes) < maxMistakes {
		r.mistakes = append(r.mistakes, Mistake{line, fmt.Sprintf(format, args...)})
	}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func resolve(n *yaml.Node) *yaml.Node { return cmp.Or(n.Alias, n) }

// withinLimits walks a node with its aliases. After it, no other walk needs a limit.
func (r *reader) withinLimits(n *yaml.Node, depth int) bool {
	to := resolve(n)
	r.expanded += valueBytes + len(to.Value)
	switch {
	case depth > maxDepth:
		r.fail(n.Line, "values are nested more than %d deep, or an alias contains itself", maxDepth)
	case r.expanded > maxExpandedBytes:
		r.fail(n.Line, "with its aliases replaced, the file has more than %s; use fewer, or split the file", units.FormatBytesExact(maxExpandedBytes))
	case to.Style&yaml.TaggedStyle != 0 && to.Tag != "!!str":
		r.fail(n.Line, "the tag %.50s has no meaning here; put quotes around a text that begins with !", to.Tag)
	default:
		return !slices.ContainsFunc(to.Content, func(child *yaml.Node) bool { return !r.withinLimits(child, depth+1) })
	}
	return false
}

type pair struct{ key, value *yaml.Node }

// pairs returns those of a map, with the ones that << merges into it.
func (r *reader) pairs(n *yaml.Node, what string) (all []pair) {
	if n.Kind != yaml.MappingNode {
		r.fail(n.Line, "%s must have fields; write each as key: value", what)
		return nil
	}
	var merged []*yaml.Node
	seen := map[string]int{}
	for both := range slices.Chunk(n.Content, 2) {
		switch key, value := resolve(both[0]), resolve(both[1]); {
		case key.Kind != yaml.ScalarNode:
			r.fail(key.Line, "a key must be a text")
		case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case key.Tag == "!!merge":
			merged = append(merged, value)
		case seen[key.Value] > 0:
			r.fail(key.Line, "%.100q is on line %d too; remove one, or begin the next entry with a dash", key.Value, seen[key.Value])
		default:
			seen[key.Value] = key.Line
			all = append(all, pair{key, value})
		}
	}
	for _, other := range merged {
		for _, p := range r.pairs(resolve(other), "what << merges") {
			if seen[p.key.Value] == 0 {
				seen[p.key.Value] = p.key.Line
				all = append(all, p)
			}
		}
	}
	return all
}

// fill sets v from a node. what names it in messages.
func (r *reader) fill(v reflect.Value, n *yaml.Node, what string) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		r.fill(v.Elem(), n, what)
	case reflect.Struct:
		r.fillStruct(v, n, what)
	case reflect.Slice:
		r.fillList(v, n, what)
	case reflect.Map:
		r.fillMap(v, n, what)
	default:
		r.fillScalar(v, n, what)
	}
}

func (r *reader) fillScalar(v reflect.Value, n *yaml.Node, what string) {
	switch {
	case isNull(n):
		r.fail(n.Line, "%s has no value; give it one, or remove it", what)
	case n.Kind == yaml.SequenceNode && (what == "allow" || what == "deny"):
		r.fail(n.Line, `%s takes no list; write the operations as one text, such as "read,write"`, what)
	case what == "max_deliveries" && n.Value == "none": // as the flag has it
		v.SetInt(-1)
	case n.Kind != yaml.ScalarNode:
		r.fail(n.Line, "%s takes one value; put quotes around a text that begins with { or [", what)
	case v.Kind() == reflect.String:
		v.SetString(n.Value)
	case v.Kind() == reflect.Bool:
		plain := yaml.Node{Kind: yaml.ScalarNode, Value: n.Value} // templates put quotes around everything
		if isNull(&plain) || plain.Decode(v.Addr().Interface()) != nil {
			r.fail(n.Line, "%s is %.50q; write true or false", what, n.Value)
		}
	default:
		number, err := strconv.ParseInt(strings.TrimSuffix(n.Value, ".0"), 10, v.Type().Bits())
		if err != nil {
			r.fail(n.Line, "%s is %.50q; write a whole number of at most %d bits", what, n.Value, v.Type().Bits())
		}
		v.SetInt(number)
	}
}

// fillList takes a missing value as an empty list, so that removing a user's last ACL revokes it.
func (r *reader) fillList(v reflect.Value, n *yaml.Node, what string) {
	if n.Kind != yaml.SequenceNode && !isNull(n) {
		r.fail(n.Line, "%s is a list; begin each entry with a dash", what)
		return
	}
	if v.IsNil() {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	}
	lines := r.lines
	for i, child := range n.Content {
		lines[fmt.Sprintf("%s[%d]", what, i)] = child.Line
		r.entries++
		if r.entries == maxEntries+1 {
			r.fail(child.Line, "the file has more than %s entries and ACLs; split it into several files", units.FormatCount(maxEntries))
		}
		if len(r.mistakes) == maxMistakes || r.entries > maxEntries {
			return
		}
		element := reflect.New(v.Type().Elem()).Elem()
		r.fill(element, resolve(child), "an entry of "+what)
		v.Set(reflect.Append(v, element))
	}
}

func (r *reader) fillMap(v reflect.Value, n *yaml.Node, what string) {
	v.Set(reflect.MakeMap(v.Type()))
	if isNull(n) {
		return
	}
	for _, p := range r.pairs(n, what) {
		r.lines[p.key.Value] = p.key.Line
		element := reflect.New(v.Type().Elem())
		switch into := element.Interface().(type) {
		case *any:
			*into = r.anyOf(p.value)
		case *string:
			if p.value.Kind == yaml.ScalarNode {
				r.fillScalar(element.Elem(), p.value, p.key.Value)
			} else {
				text, _ := json.Marshal(r.anyOf(p.value)) // anyOf returns only JSON's values
				*into = string(text)
			}
		}
		v.SetMapIndex(reflect.ValueOf(p.key.Value), element.Elem())
	}
}

// anyOf returns a node as a value of JSON. What JSON would not take as a number, such as 010, stays a text.
func (r *reader) anyOf(n *yaml.Node) any {
	switch tag := n.ShortTag(); {
	case n.Kind == yaml.MappingNode:
		all := map[string]any{}
		for _, p := range r.pairs(n, "") {
			all[p.key.Value] = r.anyOf(p.value)
		}
		return all
	case n.Kind == yaml.SequenceNode:
		all := []any{}
		for _, child := range n.Content {
			all = append(all, r.anyOf(resolve(child)))
		}
		return all
	case tag == "!!null":
		return nil
	case tag == "!!bool":
		return strings.EqualFold(n.Value, "true")
	case (tag == "!!int" || tag == "!!float") && json.Valid([]byte(n.Value)):
		return json.Number(n.Value)
	}
	return n.Value
}

func (r *reader) fillStruct(v reflect.Value, n *yaml.Node, what string) {
	fields, before := fieldsOf(v.Type()), len(r.mistakes)
	mark := &Mark{}
	if thing, ok := v.Addr().Interface().(Thing); ok {
		mark = thing.mark()
	}
	mark.line, mark.lines = n.Line, map[string]int{}
	for _, p := range r.pairs(n, what) {
		name := p.key.Value
		mark.lines[name], r.lines = p.key.Line, mark.lines
		switch i := slices.IndexFunc(fields, func(f field) bool { return f.name == name }); {
		case i >= 0:
			r.fill(v.FieldByIndex(fields[i].Index), p.value, name)
		case v.Type() != reflect.TypeFor[File]() || !ignoredKey.MatchString(name):
			r.fail(p.key.Line, "%s has no field %.100q%s", what, name, suggestField(name, fields))
		}
	}
	for _, f := range fields {
		if f.required && len(r.mistakes) == before && v.FieldByIndex(f.Index).IsZero() {
			r.fail(n.Line, "%s needs the field %s", what, f.name)
		}
	}
	if len(r.mistakes) > before {
		return
	}
	if err := r.complete(v.Addr().Interface()); err != nil {
		r.fail(mark.Line(err.Error()), "%v", err)
	}
}

func suggestField(wrong string, fields []field) string {
	var names []string
	for _, f := range fields {
		names = append(names, f.name)
	}
	if slices.Contains(names, wrong+"_file") {
		return fmt.Sprintf("; secrets stay out of this file, so use %s_file or %[1]s_env", wrong)
	}
	return cmp.Or(Suggest(wrong, names), "; it has: "+strings.Join(names, ", "))
}
