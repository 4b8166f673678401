package filter

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Limits of a policy.
const (
	MaxBytes        = 256 << 10
	maxKeys         = 5
	maxCombinations = 150
	maxDepth        = 150 // of objects and of "$or"
)

// Policy is a filter policy.
type Policy struct {
	root   object
	onBody bool
}

// object matches if all its fields do, and one of its alternatives if it has any.
type object struct {
	fields       []field
	alternatives []object
}

// field has conditions, or an object.
type field struct {
	path       []string
	onBody     bool // dots in the keys of a message separate levels
	conditions []condition
	inner      *object
}

// cost is what AWS limits.
type cost struct{ keys, combinations int }

// and adds the cost of something that must match as well.
func (c *cost) and(more cost) {
	c.keys += more.keys
	c.combinations = min(c.combinations*more.combinations, maxCombinations+1)
}

// refusal has the text with which AWS refuses a policy.
type refusal string

func (r refusal) Error() string { return string(r) }

func refuse(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

// ErrNested is about the scope of a policy, so AWS does not name the attribute before it.
var ErrNested error = refusal("Filter policy scope MessageAttributes does not support nested filter policy")

const errTooComplex = refusal("Filter policy is too complex")

// Parse reads a policy for the attributes of messages, or for their bodies.
func Parse(text string, onBody bool) (*Policy, error) {
	if len(text) > MaxBytes {
		return nil, refuse("Filter policy is larger than %d bytes", MaxBytes)
	}
	var top map[string]any
	if err := json.Unmarshal([]byte(text), &top); err != nil || top == nil {
		return nil, errors.New("failed to parse JSON. It must be an object")
	}
	p := &Policy{onBody: onBody}
	root, c, err := p.object(top, 1, 1)
	switch {
	case err != nil:
		return nil, err
	case c.keys > maxKeys:
		return nil, refuse("Filter policy can not have more than %d keys", maxKeys)
	case c.combinations > maxCombinations:
		return nil, errTooComplex
	}
	p.root = root
	return p, nil
}

// IsEmpty reports whether the policy is {}, which lets all messages pass.
func (p *Policy) IsEmpty() bool { return len(p.root.fields)+len(p.root.alternatives) == 0 }

// object reads an object whose keys are at this level of the message. depth counts "$or" too.
func (p *Policy) object(members map[string]any, level, depth int) (o object, c cost, err error) {
	if depth > maxDepth {
		return o, c, errTooComplex
	}
	if len(members) == 0 && depth > 1 {
		return o, c, refuse("Empty objects are not allowed")
	}
	c.combinations = 1
	for _, key := range slices.Sorted(maps.Keys(members)) {
		var more cost
		if list, ok := members[key].([]any); ok && key == "$or" && areAlternatives(list) {
			o.alternatives, more, err = p.alternatives(list, level, depth)
		} else {
			var f field
			f, more, err = p.field(key, members[key], level, depth)
			o.fields = append(o.fields, f)
		}
		if err != nil {
			return o, c, err
		}
		c.and(more)
	}
	return o, c, nil
}

// areAlternatives tells the operator "$or" from a key of that name.
func areAlternatives(list []any) bool {
	return len(list) >= 2 && !slices.ContainsFunc(list, func(v any) bool {
		members, ok := v.(map[string]any)
		return !ok || slices.ContainsFunc(operators, func(name string) bool { return members[name] != nil })
	})
}

func (p *Policy) alternatives(list []any, level, depth int) (all []object, c cost, _ error) {
	for _, v := range list {
		members, _ := v.(map[string]any)
		o, one, err := p.object(members, level, depth+1)
		if err != nil {
			return nil, c, err
		}
		all, c = append(all, o), cost{max(c.keys, one.keys), c.combinations + one.combinations}
	}
	return all, c, nil
}

func (p *Policy) field(key string, value any, level, depth int) (f field, c cost, _ error) {
	f.path, f.onBody = []string{key}, p.onBody
	if p.onBody {
		if f.path = strings.SplitN(key, ".", maxDepth+1); len(f.path) > maxDepth {
			return f, c, errTooComplex
		}
	}
	switch value := value.(type) {
	case map[string]any:
		if !p.onBody {
			return f, c, ErrNested
		}
		inner, c, err := p.object(value, level+1, depth+1)
		f.inner = &inner
		return f, c, err
	case []any:
		if len(value) == 0 {
			return f, c, refuse("Empty arrays are not allowed")
		}
		for _, v := range value {
			one, err := parseCondition(v)
			if err != nil {
				return f, c, err
			}
			f.conditions = append(f.conditions, one)
		}
		return f, cost{1, len(value) * level}, nil
	}
	return f, c, refuse("%.100q must be an object or an array", key)
}
