package setting

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Layers keeps the configs that policies give to a queue, or to the topic of a stream, apart from its own ones. The
// queue's entry has the configs that are in effect, so only who changes or explains them needs its Layers. The zero
// value is a queue without a policy.
//
// Every node applies these rules to the metadata. So a change of them needs a new feature level.
type Layers struct {
	Policy map[string]string `json:"policy"`
	// Declared has what the arguments of AMQP alone stand for. Policy respects these arguments already.
	Declared map[string]string `json:"declared,omitempty"`
	// Covered has the configs in which Policy is in effect, with the queue's own values. nil: it has none.
	Covered map[string]*string `json:"covered,omitempty"`
	// Waived are the configs that somebody has set against the policy before there were Layers. They stay until one of
	// the two values changes: otherwise an upgrade would lower limits, and remove jobs.
	Waived []string `json:"waived,omitempty"`
}

// LayersKey returns the key of the definition with the Layers of a queue. Without a group it is that of a topic.
func LayersKey(topic, group string) string { return "policy-configs/" + topic + "/" + group }

// ParseLayers reads the value of such a definition, which is empty if there is none.
func ParseLayers(value string) (l Layers) {
	_ = json.Unmarshal([]byte(value), &l) // only Value writes it
	return l
}

// Value returns the value of the definition.
func (l Layers) Value() string {
	value, _ := json.Marshal(l) // this type cannot fail
	return string(value)
}

// Own returns the configs that a queue would have without policies.
func (l Layers) Own(inEffect map[string]string) map[string]string {
	own := map[string]string{}
	maps.Copy(own, inEffect)
	for name, value := range l.Covered {
		if value == nil {
			delete(own, name)
		} else {
			own[name] = *value
		}
	}
	return own
}

// Over returns the configs that are in effect if a queue has these of its own, and the Layers that go with them.
func (l Layers) Over(own map[string]string) (inEffect map[string]string, _ Layers) {
	inEffect = map[string]string{}
	maps.Copy(inEffect, own)
	l.Covered = map[string]*string{}
	for name, value := range l.Policy {
		if !l.policyCounts(name, own) {
			continue
		}
		inEffect[name], l.Covered[name] = value, nil
		if covered, set := own[name]; set {
			l.Covered[name] = &covered
		}
	}
	return inEffect, l
}

// Changed is Over for a queue whose own configs change.
func (l Layers) Changed(before, after map[string]string) (inEffect map[string]string, _ Layers) {
	l.Waived = slices.DeleteFunc(slices.Clone(l.Waived), func(name string) bool { return before[name] != after[name] })
	return l.Over(after)
}

// policyCounts has RabbitMQ's precedence, with own configs in the place of arguments: the lowest limit, and else the own value.
func (l Layers) policyCounts(name string, own map[string]string) bool {
	if name == DeadLettersTo { // the two name one target
		name = DeadLetters
	}
	value, set := own[name]
	value = strings.TrimSpace(value)
	switch {
	case slices.Contains(l.Waived, name):
		return false
	case name == DeadLetters: // a dead-letter topic is no exchange, and a queue gets one without being asked
		return value == "" || value == l.Declared[name] || cmp.Or(strings.TrimSpace(own[DeadLettersTo]), ToTopic) == ToTopic
	case name == Overflow && !set: // with a length of its own, a queue refuses by default
		return !Of(MaxJobs).On(own) && !Of(MaxBytes).On(own)
	case !IsLimit(name):
		return !set || value == l.Declared[name]
	}
	limit, _ := strconv.ParseInt(value, 10, 64) // the brokers refuse what is no number
	given, _ := strconv.ParseInt(l.Policy[name], 10, 64)
	return !set || limit < 0 || name == TTL && limit == 0 || given < limit
}

// IsLimit reports whether the lowest value of a config counts, whoever has set it.
func IsLimit(config string) bool {
	return slices.Contains([]string{TTL, MaxJobs, MaxBytes, Deliveries, "retention.ms", "retention.bytes"}, config)
}
