// Package sorted keeps the trees of tidwall/btree in struct fields, without their methods.
//
// Go compiles all methods of a generic type again in each package that reaches the type, even through
// unexported fields. A btree has about a hundred methods, and one field would cost every package above
// it half a second. The types here have the same memory and no methods. [Tree] and [Map] give the
// methods back to the package that uses them, by a conversion that costs nothing at run time:
//
//	type queue struct{ due *sorted.TreeField[timer] }
//
//	first, ok := sorted.Tree(q.due).Min()
//
// No tree has a lock of its own.
package sorted
