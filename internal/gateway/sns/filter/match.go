package filter

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Message is what policies are matched against. Its body is parsed at most once. It is used by one
// goroutine at a time.
type Message struct {
	Body string

	attributes, body map[string]any
	parsed           bool
}

// AddAttribute adds an attribute of the message. Policies do not see binary ones.
func (m *Message) AddAttribute(name, dataType, value string) {
	var v any = value
	switch kind, label, _ := strings.Cut(dataType, "."); {
	case kind == "Binary":
		return
	case kind == "Number" && !strings.Contains(value, "["):
		v, _ = strconv.ParseFloat(value, 64)
	case label == "Array":
		var list []any
		if json.Unmarshal([]byte(value), &list) == nil {
			v = list
		}
	}
	if m.attributes == nil {
		m.attributes = map[string]any{}
	}
	m.attributes[name] = v
}

// OnBody reports whether Matches parses the body.
func (p *Policy) OnBody() bool { return p.onBody }

// Matches reports whether a subscription with this policy gets a message. As at AWS, a message that
// has no attributes, or whose body is no JSON object, matches only the empty policy.
func (p *Policy) Matches(m *Message) bool {
	top := m.attributes
	if p.onBody {
		if !m.parsed {
			m.parsed = true
			if json.Unmarshal([]byte(m.Body), &m.body) != nil {
				m.body = nil
			}
		}
		top = m.body
	}
	return p.IsEmpty() || top != nil && p.root.matches(top)
}

// alreadySplit marks a large object as the value of its key ".", so that it is not searched again for each policy.
type alreadySplit struct{}

// splitDottedKeys turns {"a.b.c":1} into {"a":{"b.c":1}}. It is called for the objects that a policy looks
// into. Splitting all levels would make a map for each two bytes of a key.
func splitDottedKeys(members map[string]any) {
	if _, done := members["."].(alreadySplit); done {
		return
	}
	var dotted []string
	for key := range members {
		if strings.Contains(key, ".") {
			dotted = append(dotted, key)
		}
	}
	slices.Sort(dotted)
	for _, key := range dotted {
		put(members, strings.SplitN(key, ".", 2), members[key])
		delete(members, key)
	}
	if len(members) > 8 {
		members["."] = alreadySplit{}
	}
}

// put adds a value at a path. What is there already stays beside it.
func put(members map[string]any, path []string, value any) {
	for _, key := range path[:len(path)-1] {
		inner, ok := members[key].(map[string]any)
		if !ok {
			inner = map[string]any{}
			put(members, []string{key}, inner)
		}
		members = inner
	}
	key := path[len(path)-1]
	old, has := members[key]
	oldMembers, wasObject := old.(map[string]any)
	if more, isObject := value.(map[string]any); wasObject && isObject {
		maps.Copy(oldMembers, more)
	} else if has {
		members[key] = append(asList(old), value)
	} else {
		members[key] = value
	}
}

func (o *object) matches(members map[string]any) bool {
	for i := range o.fields {
		if f := &o.fields[i]; !f.matches(members, f.path) {
			return false
		}
	}
	return len(o.alternatives) == 0 || slices.ContainsFunc(o.alternatives, func(one object) bool { return one.matches(members) })
}

// matches follows the rest of the field's path from a value. One element of an array suffices.
func (f *field) matches(value any, path []string) bool {
	if list, ok := value.([]any); ok {
		if len(list) > 0 {
			return slices.ContainsFunc(list, func(v any) bool { return f.matches(v, path) })
		}
		value = absent{}
	}
	members, isObject := value.(map[string]any)
	switch {
	case len(path) > 0:
		if f.onBody {
			splitDottedKeys(members)
		}
		next, has := members[path[0]]
		if !has {
			next = absent{}
		}
		return f.matches(next, path[1:])
	case f.inner != nil:
		return f.inner.matches(members)
	case isObject: // conditions are about leaves
		value = absent{}
	}
	return anyHolds(f.conditions, value)
}
