//go:build !synctests

package simtest

// FranzMutexesStopTime says that time stands still while a goroutine waits for a mutex of franz-go.
const FranzMutexesStopTime = true
