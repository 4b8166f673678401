// Command fanfold is the broker and its command line in one binary.
//
// run is the whole program, except for signals and the process. It builds the tree of verbs, runs one
// of them, and turns its error into the exit status and one line on standard error. newRoot names
// all verbs, and each has a file. The client verbs speak Kafka's protocol to any broker (client.go),
// and use nothing of the server.
//
// The exit status is 0, 1 if the work failed, or 2 if the command was wrong: an unknown verb, flag or
// value (exit.go).
//
// Goroutines: one reads standard input. It ends with the input, or with the process if the input
// never ends. Each progress line has one until it is stopped.
package main
