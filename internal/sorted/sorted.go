package sorted

import (
	"cmp"

	"github.com/tidwall/btree"
)

// TreeField holds items in the order of a function. [NewTree] makes one.
type TreeField[T any] btree.BTreeG[T]

// NewTree returns an empty tree.
func NewTree[T any](less func(a, b T) bool) *TreeField[T] {
	return (*TreeField[T])(btree.NewBTreeGOptions(less, btree.Options{NoLocks: true}))
}

// Tree returns the tree in a field, with its methods.
func Tree[T any](f *TreeField[T]) *btree.BTreeG[T] { return (*btree.BTreeG[T])(f) }

// MapField holds values in the order of their keys. The zero value is an empty map.
type MapField[K cmp.Ordered, V any] btree.Map[K, V]

// Map returns the map in a field, with its methods.
func Map[K cmp.Ordered, V any](f *MapField[K, V]) *btree.Map[K, V] { return (*btree.Map[K, V])(f) }
