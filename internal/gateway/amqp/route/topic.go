package route

import "strings"

// The sorted keys of a topic exchange's bindings serve as a tree of words: one seek says whether any key
// begins with some words. So the cost of a message depends on the patterns that fit its beginning, and
// hardly on the number of bindings.

// topicMatch matches one routing key.
type topicMatch struct {
	view   *View
	x      *Exchange
	words  []string
	follow func(*Binding)
	tried  map[topicStep]bool // without it, many # in a pattern would take exponential time
}

// topicStep is the beginning of a pattern, which has matched that many words.
type topicStep struct {
	pattern string
	words   int
}

func (v *View) matchTopic(x *Exchange, key string, follow func(*Binding)) {
	m := topicMatch{view: v, x: x, follow: follow}
	if key == "" { // it has no word
		v.withKey(x, "", follow)
	} else {
		m.words = strings.Split(key, ".")
	}
	m.extend("", 0)
}

// extend tries each word that may follow prefix, which is empty or ends with a dot.
func (m *topicMatch) extend(prefix string, words int) {
	if words < len(m.words) {
		if word := m.words[words]; word != "*" && word != "#" {
			m.step(prefix+word, words+1)
		}
		m.step(prefix+"*", words+1)
	}
	if pattern := prefix + "#"; m.begins(pattern) {
		if m.tried == nil {
			m.tried = map[topicStep]bool{}
		}
		for ; words <= len(m.words) && !m.tried[topicStep{pattern, words}]; words++ {
			m.tried[topicStep{pattern, words}] = true
			m.step(pattern, words)
		}
	}
}

func (m *topicMatch) step(pattern string, words int) {
	if words == len(m.words) {
		m.view.withKey(m.x, pattern, m.follow)
	}
	if prefix := pattern + "."; m.begins(prefix) {
		m.extend(prefix, words)
	}
}

// begins reports whether the key of some binding begins with prefix.
func (m *topicMatch) begins(prefix string) bool {
	for b := range m.view.bindingsFrom(m.x, prefix) {
		return strings.HasPrefix(b.Key, prefix)
	}
	return false
}
