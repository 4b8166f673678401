// Package spill keeps indexes that may be too large for memory.
//
// A [Store] holds pages, which are immutable byte strings. It keeps them in memory up to a limit,
// and writes the others to a scratch file. A page is freed when the garbage collector finds it
// unreachable, so pages can be shared without reference counts. A [Set] is a sorted set built on
// such pages.
//
// Nothing here is durable. Callers rebuild their data from a log after a restart, and after a page
// could not be read.
//
// The package owns no goroutine.
package spill
