package route

import (
	"slices"
	"strings"
)

// The sorted keys of a topic exchange's bindings serve as a tree of words: one seek says whether any key
// begins with some words. So the cost of a message depends on the patterns that fit its beginning, and
// hardly on the number of bindings.

// topicMatch matches one routing key. It visits each beginning of a pattern once, with all places in the
// key that this can reach. So many # in a pattern do not multiply the work.
type topicMatch struct {
	view   *View
	x      *Exchange
	words  []string
	sorted []int // the indexes of words, in the order of their texts
	follow func(*Binding)
}

// places says for each n whether the beginning of a pattern matches the first n words.
type places []bool

func (v *View) matchTopic(x *Exchange, key string, follow func(*Binding)) {
	m := topicMatch{view: v, x: x, follow: follow}
	if key == "" { // it has no word
		v.withKey(x, "", follow)
	} else {
		m.words = strings.Split(key, ".")
	}
	m.sorted = make([]int, len(m.words))
	for i := range m.sorted {
		m.sorted[i] = i
	}
	slices.SortFunc(m.sorted, func(a, b int) int { return strings.Compare(m.words[a], m.words[b]) })
	start := make(places, len(m.words)+1)
	start[0] = true
	m.extend("", start)
}

// extend tries each word that may follow prefix, which is empty or ends with a dot.
func (m *topicMatch) extend(prefix string, at places) {
	first, next := slices.Index(at, true), make(places, len(at))
	m.extendByWords(prefix, at, next)
	if first < len(m.words) {
		copy(next[1:], at)
		m.step(prefix+"*", next)
	}
	if pattern := prefix + "#"; m.begins(pattern) {
		for i := range next {
			next[i] = i >= first
		}
		m.step(pattern, next)
	}
}

// extendByWords tries the key's own words. One seek skips all that sort before the next pattern. It
// overwrites next, except for its first place.
func (m *topicMatch) extendByWords(prefix string, at, next places) {
	tried, rest := "#", "" // rest is what follows prefix in the pattern of the last seek
	for _, i := range m.sorted {
		word := m.words[i]
		if !at[i] || word == tried || word == "*" || word == "#" {
			continue
		}
		tried = word
		if word > rest {
			var found bool
			if rest, found = strings.CutPrefix(m.seek(prefix+word), prefix); !found {
				return
			}
		}
		if strings.HasPrefix(rest, word) {
			for j, other := range m.words {
				next[j+1] = at[j] && other == word
			}
			m.step(prefix+word, next)
		}
	}
}

func (m *topicMatch) step(pattern string, at places) {
	if at[len(m.words)] {
		m.view.withKey(m.x, pattern, m.follow)
	}
	if prefix := pattern + "."; m.begins(prefix) {
		m.extend(prefix, at)
	}
}

// begins reports whether the key of some binding begins with prefix.
func (m *topicMatch) begins(prefix string) bool { return strings.HasPrefix(m.seek(prefix), prefix) }

// seek returns the first key of a binding that does not sort before from, or "".
func (m *topicMatch) seek(from string) string {
	for b := range m.view.bindingsFrom(m.x, from) {
		return b.Key
	}
	return ""
}
