//go:build synctests

package simtest

// FranzMutexesStopTime is false, because franz-go makes its mutexes of channels in this build.
const FranzMutexesStopTime = false
