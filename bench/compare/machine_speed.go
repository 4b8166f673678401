//go:build linux

package main

import (
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"time"
)

// The ratios between brokers depend on how fast a machine syncs and computes, so the results record both.

// measureSync returns the median milliseconds for overwriting 1 KiB of a file in dir, and syncing it.
func measureSync(dir string) (float64, error) {
	file, err := newSyncedFile(dir)
	if err != nil {
		return 0, fmt.Errorf("measure the sync time: %w", err)
	}
	value := make([]byte, 1024)
	var times []float64
	for len(times) < 101 && err == nil {
		began := time.Now()
		err = file.Exchange(value)
		times = append(times, time.Since(began).Seconds()*1000)
	}
	return median(times), errors.Join(err, file.Close())
}

// measureCPU returns the MB/s at which one core compresses text. DEFLATE mixes branches and memory accesses, and
// unlike a hash it has no special instructions that only some processors have.
func measureCPU() float64 {
	var text []byte
	for i := 0; len(text) < 1<<20; i++ {
		text = fmt.Appendf(text, "order %d of customer %d has the total %d\n", i, i*7919%10007, i*i%99991)
	}
	w, _ := flate.NewWriter(io.Discard, flate.DefaultCompression) // the level is valid
	var rates []float64
	for range 5 {
		began := time.Now()
		_, _ = w.Write(text) // io.Discard does not fail
		rates = append(rates, float64(len(text))/1e6/time.Since(began).Seconds())
	}
	return median(rates)
}
