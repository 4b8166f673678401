// Package spill keeps indexes that may be too large for memory.
//
// A [Store] has pages: byte strings that never change. It keeps them in memory up to a limit, and
// writes the others to a scratch file. A page is freed when the garbage collector finds that nobody
// refers to it, so owners can share pages without counting. A [Set] is a sorted set on such pages.
//
// Nothing here is durable. Whoever keeps something here can build it again from a log, and does
// so after a start, and after a page could not be read.
//
// The package owns no goroutine.
package spill
