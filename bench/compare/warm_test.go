//go:build linux

package main

import (
	"bytes"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// A system is warm when a run is no better than the one before it, within 3 %, and its compilers
// have taken at most 0.03 cores in each of the last three runs.
func TestWarmUp(t *testing.T) {
	const most = 8
	for _, c := range []struct {
		metric            string
		values, compiling []float64
		want              warmup
	}{
		{mbPerSecond, []float64{100, 150, 180, 184, 300}, nil, warmup{Runs: 4, Warm: true}},
		{mbPerSecond, []float64{100, 90, 200}, nil, warmup{Runs: 2, Warm: true}},
		{p99, []float64{100, 50, 20, 19.8, 1}, nil, warmup{Runs: 4, Warm: true}},
		{mbPerSecond, []float64{1, 2, 4, 8, 16, 32, 64, 128, 256}, nil, warmup{Runs: most, Warm: false}},
		{p99, []float64{20, 25, 9, 9, 9, 9, 9, 9}, []float64{0.4, 0.3, 0.01, 0.04, 0.02}, warmup{Runs: 7, Warm: true}},
		{p99, []float64{9, 9, 9, 9, 9, 9, 9, 9}, []float64{0.3, 0, 0, 0.3, 0, 0, 0.3}, warmup{Runs: most, Warm: false}},
	} {
		made := 0
		got, err := warmUp(metricNamed(c.metric), most, time.Hour, func() (measured, error) {
			m := measured{Values: sample{c.metric: c.values[made]}}
			if made < len(c.compiling) {
				m.Values[compilerCores] = c.compiling[made]
			}
			made++
			return m, nil
		})
		if err != nil || got.Warm != c.want.Warm || got.Runs != made || made != c.want.Runs {
			t.Errorf("%s of %v, compiling %v: %v (%d made, %v), want %v", c.metric, c.values, c.compiling, got, made, err, c.want)
		}
	}
}

func TestWarmUpEndsNearItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got, err := warmUp(metricNamed(p99), 60, 33*time.Second, func() (measured, error) {
			<-time.After(10 * time.Second)
			return measured{Values: sample{p99: 1, compilerCores: 0.5}}, nil
		})
		if err != nil || got != (warmup{Runs: 3, Seconds: 30}) {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}

// The time of a thread counts only if it has the name of one of Java's compilers.
func TestCompilerThreadsAreFound(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const thread, busy = "/proc/thread-self/", 30 * time.Millisecond
	own, err := os.ReadFile(thread + "comm")
	for used := time.Duration(0); err == nil && used < busy; {
		_, used, err = readStat(thread + "stat")
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name     string
		compiles bool
	}{{"(a) b", false}, {"C2 CompilerThread0", true}, {string(bytes.TrimSpace(own)), false}} {
		if err := os.WriteFile(thread+"comm", []byte(c.name), 0); err != nil {
			t.Fatal(err)
		}
		if got, err := compilerTime([]int{os.Getpid()}); err != nil || c.compiles && got < busy || !c.compiles && got != 0 {
			t.Errorf("a busy thread %q: compilers have used %v (%v)", c.name, got, err)
		}
	}
}
