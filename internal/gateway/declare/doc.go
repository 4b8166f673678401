// Package declare is the part of `fanfold apply` and `fanfold export` that runs in a node. The planner is in package
// apply. It asks a node about the things that Kafka's requests do not reach, and the node passes each to the gateway
// that has its rules, with the caller's rights.
//
// start.go applies the file of `serve --apply`. The package starts no goroutines.
package declare
