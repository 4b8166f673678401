// Package declared reads and writes the file of `fanfold apply`, which says what a cluster should have.
//
// The structs of file.go are the format: the reader, the JSON Schema and the manual's table follow from their tags.
// A field is required unless its JSON tag may omit it. A field without a doc tag cannot be written in a file.
//
// [Read] returns the things of a file as a list of [Entry], in the order in which they can be applied. It also takes
// RabbitMQ's definitions. The package has no state and starts no goroutines.
package declared
