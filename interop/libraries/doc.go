// Package libraries tests Fanfold's libraries for Go, TypeScript and Python with one list of scenarios, on
// secured clusters of processes. It also runs the programs of their guides, and their examples. Run setup.sh first.
//
// Each library has a program in the folder drivers, which gets a [Plan] in JSON as its only argument.
// A driver only calls its library and prints what happens. The scenarios judge that.
package libraries
