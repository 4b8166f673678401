package listappend

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// vertex is a transaction, or a place in a list that joins the transactions which ended before
// it to those which began behind it. So there are few edges.
type vertex struct {
	of    *Transaction // nil: a place
	edges []edge
	state uint8
}

// edge says that one vertex comes before another, and why.
type edge struct {
	to  *vertex
	why string
}

// States of a vertex in the search.
const (
	unvisited uint8 = iota
	onPath
	finished
)

// checkOrder looks for a cycle of transactions that were decided one before the other.
func (c *checker) checkOrder() {
	vertices := map[*Transaction]*vertex{}
	var all []*vertex
	for _, t := range c.h.Transactions {
		if c.committed(t) {
			v := &vertex{of: t}
			vertices[t] = v
			all = append(all, v)
		}
	}
	for t, v := range vertices {
		for _, taken := range t.Taken {
			for _, value := range taken.Values {
				if from := vertices[c.owner[value]]; from != nil {
					from.edges = append(from.edges, edge{v, fmt.Sprintf("has read %v", value)})
				}
			}
		}
	}
	for _, l := range c.lists {
		c.orderIn(l, vertices)
	}
	for _, v := range all {
		if path := findCycle(v); path != nil {
			c.add(Cycle, "%s", path)
			return // others are mostly parts of it
		}
	}
}

// orderIn adds the edges of one list: from each transaction to those that began to write
// behind its marker.
func (c *checker) orderIn(l List, vertices map[*Transaction]*vertex) {
	type event struct {
		offset int64
		of     *vertex
		ends   bool
	}
	var events []event
	for _, s := range c.h.Final[l].Spans {
		if v := vertices[c.owner[s.Value]]; v != nil {
			events = append(events, event{s.First, v, false}, event{s.Marker, v, true})
		}
	}
	slices.SortFunc(events, func(a, b event) int { return cmp.Compare(a.offset, b.offset) })
	place := &vertex{}
	for _, e := range events {
		if !e.ends {
			place.edges = append(place.edges, edge{e.of, fmt.Sprintf("began in %v at %d, behind the marker", l, e.offset)})
			continue
		}
		next := &vertex{}
		place.edges = append(place.edges, edge{to: next})
		e.of.edges = append(e.of.edges, edge{to: next})
		place = next
	}
}

// path is a cycle, as the edges that lead round it.
type path []edge

// String names the transactions, and why each comes before the next.
func (p path) String() string {
	var b strings.Builder
	last := p[len(p)-1]
	fmt.Fprint(&b, last.to.of)
	for _, e := range p {
		if e.why != "" {
			fmt.Fprintf(&b, ", then %v, which %s", e.to.of, e.why)
		}
	}
	return b.String()
}

// findCycle returns a cycle that can be reached from a vertex, or nil. It begins and ends at a
// transaction.
func findCycle(start *vertex) path {
	type step struct {
		v    *vertex
		next int // of its edges
	}
	if start.state != unvisited {
		return nil
	}
	start.state = onPath
	stack := []step{{v: start}}
	for len(stack) > 0 {
		top := &stack[len(stack)-1]
		if top.next == len(top.v.edges) {
			top.v.state = finished
			stack = stack[:len(stack)-1]
			continue
		}
		to := top.v.edges[top.next].to
		top.next++
		switch to.state {
		case unvisited:
			to.state = onPath
			stack = append(stack, step{v: to})
		case onPath:
			first := slices.IndexFunc(stack, func(s step) bool { return s.v == to })
			var found path
			for _, s := range stack[first:] {
				found = append(found, s.v.edges[s.next-1])
			}
			for found[len(found)-1].to.of == nil { // places have no names
				found = append(found[1:], found[0])
			}
			return found
		}
	}
	return nil
}
