// Package tree is a persistent sorted map: [With] and [Without] return a new map that shares all but
// O(log n) nodes with the old one, which stays as it was. So any goroutine may read any map. It is a
// weight-balanced tree (Adams; parameters of Hirai and Yamamoto, "Balancing weight-balanced trees", 2011).
//
// Its operations are functions, not methods. Go compiles all methods of a generic type again in each
// package that reaches the type, even through unexported fields, and most packages reach the metadata.
// A generic function is compiled only where it is called.
package tree
