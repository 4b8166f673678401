// Package demotion decides which nodes lead nothing, because they are slow or keep failing.
//
// Each node measures its disk and its links with a [Meter], and sends the results to all others in a [Report]. Each node
// also runs a [Judge] on these reports, so that a new leader of the metadata knows the history. Only that leader stores
// the judge's decisions, as definitions in the metadata. [Of] reads them, and the demotions that an operator has set.
//
// The package has no goroutines and does no I/O. docs/internals/cluster.md#demotion explains the rules.
package demotion
