//go:build ci && !unix

package simtest

// cpuSeconds is not known here.
func cpuSeconds() float64 { return 0 }
