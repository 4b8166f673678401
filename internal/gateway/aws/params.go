package aws

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// Limits of a request's parameters. The largest valid request has about 800 nodes, 5 deep.
const (
	maxNodes = 5000
	maxDepth = 16
)

type nodeKind uint8

const (
	scalar nodeKind = iota
	object          // in a Query request also a list, whose members have numbers as names
	array
	null
)

// node is a parameter. The links are indexes of tree.nodes. 0 is the root, so as a link it means none.
type node struct {
	name, text        []byte
	first, last, next int32
	kind              nodeKind
}

// tree has the parameters of one request.
type tree struct {
	nodes []node
	json  bool
	wrong error // about the first parameter that has the wrong type
}

func (t *tree) reset(json bool) {
	clear(t.nodes)
	*t = tree{nodes: append(t.nodes[:0], node{kind: object}), json: json}
}

// add appends a child to a node. It returns 0 if the tree is full.
func (t *tree) add(parent int32, name []byte) int32 {
	if len(t.nodes) >= maxNodes {
		return 0
	}
	at := int32(len(t.nodes))
	t.nodes = append(t.nodes, node{name: name})
	if p := &t.nodes[parent]; p.first == 0 {
		p.first, p.last = at, at
	} else {
		t.nodes[p.last].next, p.last = at, at
	}
	return at
}

// Params is a parameter with those below it. The zero value is one that is not given. A parameter
// of the wrong type counts as not given, and [Request.Err] reports it.
type Params struct {
	t  *tree
	at int32
}

// Entry is an entry of a map.
type Entry struct {
	Key   string
	Value Params
}

func (p Params) node() *node { return &p.t.nodes[p.at] }

func (p Params) fail(kind *Kind, format string, args ...any) {
	if p.t.wrong == nil {
		p.t.wrong = kind.Errorf(format, args...)
	}
}

// is reports whether the parameter is given, and of a kind.
func (p Params) is(kind nodeKind, words string) bool {
	if p.t != nil && p.node().kind != kind {
		if p.t.json {
			p.fail(Serialization, "%.100q must be %s.", p.node().name, words)
		} else {
			p.fail(MalformedQueryString, "%.100q must be %s.", p.node().name, words)
		}
		return false
	}
	return p.t != nil
}

// Get returns the parameter with a name. Of several the last one counts.
func (p Params) Get(name string) (found Params) {
	if !p.is(object, "a structure") {
		return found
	}
	nodes := p.t.nodes
	for at := nodes[p.at].first; at != 0; at = nodes[at].next {
		if string(nodes[at].name) == name && nodes[at].kind != null {
			found = Params{p.t, at}
		}
	}
	return found
}

// Has reports whether a parameter is given, even if it is empty.
func (p Params) Has(name string) bool { return p.Get(name).t != nil }

// Value returns the parameter's own text, without a copy.
func (p Params) Value() []byte {
	if !p.is(scalar, "a string") {
		return nil
	}
	return p.node().text
}

// String returns the parameter's own text.
func (p Params) String() string { return string(p.Value()) }

// Bytes returns the text of a parameter without a copy.
func (p Params) Bytes(name string) []byte { return p.Get(name).Value() }

// Text returns the text of a parameter, or "".
func (p Params) Text(name string) string { return string(p.Bytes(name)) }

// Int returns a whole number of 32 bits.
func (p Params) Int(name string) (n int, given bool) {
	of := p.Get(name)
	if of.t == nil {
		return 0, false
	}
	parsed, err := strconv.ParseInt(string(of.Value()), 10, 32)
	if err != nil {
		p.fail(InvalidParameterValue, "Value %.100s for parameter %s is invalid. Reason: It is not an integer.", of.Value(), name)
		return 0, false
	}
	return int(parsed), true
}

// List returns the members of a list. queryName is what comes before their numbers in a Query request,
// such as "Tags.member".
func (p Params) List(jsonName, queryName string) []Params {
	switch {
	case p.t == nil:
		return nil
	case p.t.json:
		if list := p.Get(jsonName); list.is(array, "a list") {
			return list.children()
		}
		return nil
	}
	list := p
	for name := range strings.SplitSeq(queryName, ".") {
		if list = list.Get(name); list.t != nil && list.node().kind == scalar && len(list.node().text) == 0 {
			return nil // how SDKs send an empty list
		}
	}
	if list.t == nil && jsonName != "" { // some SDKs use the plural
		list = p.Get(jsonName)
	}
	if list.t == nil || list.node().kind == scalar && len(list.node().text) == 0 {
		return nil
	}
	members := list.children()
	if len(members) == 0 || members[0].number() < 0 { // a single member needs no number
		return []Params{list}
	}
	slices.SortStableFunc(members, func(a, b Params) int { return cmp.Compare(a.number(), b.number()) })
	return members
}

func (p Params) number() int {
	n, err := strconv.Atoi(string(p.node().name))
	if err != nil {
		return -1
	}
	return n
}

func (p Params) children() (all []Params) {
	if p.node().first != 0 {
		all = make([]Params, 0, 10)
	}
	for at := p.node().first; at != 0; at = p.t.nodes[at].next {
		if p.t.nodes[at].kind != null {
			all = append(all, Params{p.t, at})
		}
	}
	return all
}

// Texts is List for a list of strings.
func (p Params) Texts(jsonName, queryName string) (texts []string) {
	for _, member := range p.List(jsonName, queryName) {
		texts = append(texts, member.String())
	}
	return texts
}

// Map returns the entries of a map. In a Query request that is a list of structures with two fields,
// whose names are key and value.
func (p Params) Map(jsonName, queryName, key, value string) (entries []Entry) {
	if p.t == nil || !p.t.json {
		for _, member := range p.List(jsonName, queryName) {
			entries = append(entries, Entry{member.Text(key), member.Get(value)})
		}
	} else if m := p.Get(jsonName); m.is(object, "a map") {
		for _, member := range m.children() {
			entries = append(entries, Entry{string(member.node().name), member})
		}
	}
	return entries
}

// TextMap is Map for a map of strings. It never returns nil.
func (p Params) TextMap(jsonName, queryName, key, value string) map[string]string {
	texts := map[string]string{}
	for _, e := range p.Map(jsonName, queryName, key, value) {
		texts[e.Key] = e.Value.String()
	}
	return texts
}
