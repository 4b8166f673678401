// Package objectstore keeps objects in a folder, or in a bucket of S3 or a store with the same protocol.
//
// An object is written all at once, and is small enough for memory. Its key is a directory and a name,
// such as data/0123. The package starts no goroutine, except those of its HTTP connections.
package objectstore
