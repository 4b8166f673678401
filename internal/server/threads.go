package server

import (
	"os"
	"runtime"
)

// fewCores is up to how many cores a machine gets a thread more.
const fewCores = 4

// threadsFor returns how many threads are to run Go code, if Go has chosen that many on a machine
// with that many cores.
//
// A thread that waits for a sync counts as running until Go notices it, which can take longer than
// the sync. On a small machine, a large part of the broker stands still meanwhile. One more thread
// takes its place. If Go has chosen fewer threads than cores, a container has a limit of CPU time,
// which more threads would exceed.
func threadsFor(chosen, cores int) int {
	if chosen == cores && cores <= fewCores {
		return chosen + 1
	}
	return chosen
}

// SetThreads applies threadsFor, unless the environment says how many there are.
func SetThreads() {
	chosen := runtime.GOMAXPROCS(0)
	if n := threadsFor(chosen, runtime.NumCPU()); n != chosen && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(n)
	}
}
