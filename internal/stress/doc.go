// Package stress injects random delays, to find code and tests that depend on timing. The delays
// exist only under the build tag stress, which `make stress` sets. In other builds the functions
// are empty, and the compiler removes their calls.
//
// Under testing/synctest a goroutine yields the processor instead of sleeping. It may hold a
// sync.Mutex, and virtual time stands still while another goroutine waits for that mutex.
package stress
