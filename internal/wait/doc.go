// Package wait is for goroutines that wait: for a while, before a retry, or for each other.
//
// [For] and [OrWake] are one sleep, and differ only in what ends it early. [Backoff]
// says how long to sleep before a retry. A [Group] waits for goroutines that may start at any time.
// A [Clock] lets the tests of programs that use the Go library skip a wait.
// All of it works in the virtual time of testing/synctest.
package wait
