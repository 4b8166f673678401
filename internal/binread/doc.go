// Package binread reads numbers and byte strings from the front of a slice. The decoders of
// messages between nodes, of metadata and of stored state are built on it.
//
// A decoder reads all its fields and checks for an error once, at the end. That is safe because
// the first error stays, every later read returns zero, and [Reader.Bound] limits the length of
// a list to what the input can hold. Nothing here allocates or copies.
package binread
