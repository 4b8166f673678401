package tree

import "iter"

// Map is one version of a sorted map.
type Map[K, V any] struct {
	compare func(K, K) int
	root    *node[K, V]
}

// Entry is a key with its value.
type Entry[K, V any] struct {
	Key   K
	Value V
}

type node[K, V any] struct {
	key         K
	value       V
	size        int
	left, right *node[K, V]
}

const (
	delta = 3 // how many times heavier a subtree may be than its sibling
	ratio = 2 // from where on a single rotation does not do
)

// New returns an empty map, whose keys are in the order of compare.
func New[K, V any](compare func(K, K) int) Map[K, V] {
	return Map[K, V]{compare: compare}
}

// FromSorted returns the map of entries that are in strictly ascending order of key.
func FromSorted[K, V any](compare func(K, K) int, entries []Entry[K, V]) Map[K, V] {
	return Map[K, V]{compare, build(entries)}
}

func build[K, V any](entries []Entry[K, V]) *node[K, V] {
	if len(entries) == 0 {
		return nil
	}
	middle := len(entries) / 2
	e := entries[middle]
	return &node[K, V]{e.Key, e.Value, len(entries), build(entries[:middle]), build(entries[middle+1:])}
}

// Len returns the number of entries.
func Len[K, V any](m Map[K, V]) int { return size(m.root) }

func size[K, V any](n *node[K, V]) int {
	if n == nil {
		return 0
	}
	return n.size
}

// Get returns the value of a key, and whether the map has the key.
func Get[K, V any](m Map[K, V], key K) (V, bool) {
	for n := m.root; n != nil; {
		switch c := m.compare(key, n.key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	var none V
	return none, false
}

// With returns a map in which the key has that value.
func With[K, V any](m Map[K, V], key K, value V) Map[K, V] {
	return Map[K, V]{m.compare, insert(m.compare, m.root, key, value)}
}

func insert[K, V any](compare func(K, K) int, n *node[K, V], key K, value V) *node[K, V] {
	if n == nil {
		return &node[K, V]{key: key, value: value, size: 1}
	}
	switch c := compare(key, n.key); {
	case c < 0:
		return balance(n, insert(compare, n.left, key, value), n.right)
	case c > 0:
		return balance(n, n.left, insert(compare, n.right, key, value))
	default:
		return &node[K, V]{key, value, n.size, n.left, n.right}
	}
}

// Without returns a map that lacks the key.
func Without[K, V any](m Map[K, V], key K) Map[K, V] {
	if _, ok := Get(m, key); !ok {
		return m
	}
	return Map[K, V]{m.compare, remove(m.compare, m.root, key)}
}

// remove returns the subtree without a key that it has.
func remove[K, V any](compare func(K, K) int, n *node[K, V], key K) *node[K, V] {
	switch c := compare(key, n.key); {
	case c < 0:
		return balance(n, remove(compare, n.left, key), n.right)
	case c > 0:
		return balance(n, n.left, remove(compare, n.right, key))
	case n.left == nil:
		return n.right
	case n.right == nil:
		return n.left
	default:
		next, rest := popFirst(n.right)
		return balance(next, n.left, rest)
	}
}

// popFirst returns the leftmost node and the tree without it.
func popFirst[K, V any](n *node[K, V]) (first, rest *node[K, V]) {
	if n.left == nil {
		return n, n.right
	}
	first, left := popFirst(n.left)
	return first, balance(n, left, n.right)
}

// join makes a node of n's entry over the two subtrees.
func join[K, V any](n, left, right *node[K, V]) *node[K, V] {
	return &node[K, V]{n.key, n.value, size(left) + size(right) + 1, left, right}
}

// balance is join for subtrees of which one may have grown or shrunk by one
// entry since they were in balance.
func balance[K, V any](n, left, right *node[K, V]) *node[K, V] {
	weightL, weightR := size(left)+1, size(right)+1
	switch {
	case weightR > delta*weightL:
		if size(right.left)+1 < ratio*(size(right.right)+1) {
			return join(right, join(n, left, right.left), right.right)
		}
		middle := right.left
		return join(middle, join(n, left, middle.left), join(right, middle.right, right.right))
	case weightL > delta*weightR:
		if size(left.right)+1 < ratio*(size(left.left)+1) {
			return join(left, left.left, join(n, left.right, right))
		}
		middle := left.right
		return join(middle, join(left, left.left, middle.left), join(n, middle.right, right))
	default:
		return join(n, left, right)
	}
}

// All walks the entries by ascending key.
func All[K, V any](m Map[K, V]) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { walk(m.root, yield) }
}

func walk[K, V any](n *node[K, V], yield func(K, V) bool) bool {
	return n == nil || walk(n.left, yield) && yield(n.key, n.value) && walk(n.right, yield)
}

// From walks the entries whose keys are not below low, by ascending key.
func From[K, V any](m Map[K, V], low K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { walkFrom(m.compare, m.root, low, yield) }
}

func walkFrom[K, V any](compare func(K, K) int, n *node[K, V], low K, yield func(K, V) bool) bool {
	if n == nil {
		return true
	}
	if compare(n.key, low) < 0 {
		return walkFrom(compare, n.right, low, yield)
	}
	return walkFrom(compare, n.left, low, yield) && yield(n.key, n.value) && walk(n.right, yield)
}

// Differences yields the keys at which two maps may differ, by ascending key. It skips the
// subtrees that they share, so it takes time by the number of changes between them.
func Differences[K, V any](m, other Map[K, V]) iter.Seq[K] {
	return func(yield func(K) bool) {
		a := push(nil, m.root, true)
		b := push(nil, other.root, true)
		for len(a)+len(b) > 0 {
			x, y := top(a), top(b)
			switch {
			case x == y:
				a = pop(a)
				b = pop(b)
			case x.whole && (!y.whole || x.node.size >= y.node.size):
				a = split(a)
			case y.whole:
				b = split(b)
			default:
				if x.node == nil || y.node != nil && m.compare(y.node.key, x.node.key) < 0 {
					a, b, x, y = b, a, y, x
				}
				a = pop(a)
				if y.node != nil && m.compare(x.node.key, y.node.key) == 0 {
					b = pop(b)
				}
				if !yield(x.node.key) {
					return
				}
			}
		}
	}
}

// part is a whole subtree, or only the entry of its root. A stack of parts is what is left of a walk.
type part[K, V any] struct {
	node  *node[K, V]
	whole bool
}

func push[K, V any](stack []part[K, V], n *node[K, V], whole bool) []part[K, V] {
	if n == nil {
		return stack
	}
	return append(stack, part[K, V]{n, whole})
}

func top[K, V any](stack []part[K, V]) part[K, V] {
	if len(stack) == 0 {
		return part[K, V]{}
	}
	return stack[len(stack)-1]
}

func pop[K, V any](stack []part[K, V]) []part[K, V] { return stack[:len(stack)-1] }

// split replaces the subtree on top by its left subtree, its entry and its right subtree.
func split[K, V any](stack []part[K, V]) []part[K, V] {
	n := top(stack).node
	stack = push(pop(stack), n.right, true)
	stack = push(stack, n, false)
	return push(stack, n.left, true)
}
