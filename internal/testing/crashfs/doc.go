// Package crashfs has the file systems that only tests use. [Mem] is in memory, can crash, and
// then loses what was not synced. It also refuses what Windows refuses ([ErrWindows]).
// [Errors] wraps any file system and injects errors.
//
// Both keep the contract of package vfs. The tests in contract_test.go run on them and on the
// operating system's file system, so that the three cannot drift apart.
//
// The package starts no goroutines.
package crashfs
