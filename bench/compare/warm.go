//go:build linux

package main

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Java compiles what it runs often. Under a light load that takes minutes, and meanwhile the
// compilers take up to half a core. So a short warm-up would be unfair to Kafka. The results of
// runs differ too much to show when it is over. The CPU time of the compilers shows it.

const (
	warmGain      = 0.03 // what a warm system may still gain from one run to the next
	warmCompiling = 0.03 // cores that its compilers may still take
	quietRuns     = 3    // for so many runs, because they work in waves
)

// warmup is how a broker in Java was warmed up.
type warmup struct {
	Runs    int  `json:"runs"`
	Seconds int  `json:"seconds,omitempty"`
	Warm    bool `json:"warm"` // false: its time was over
}

// warm warms up the brokers in Java. The others are compiled before they run, and need only the
// load at the start of each round.
func (c *comparison) warm(w *workload, contenders []*contender, next func(*contender) *turn) (map[string]warmup, error) {
	all, limit := map[string]warmup{}, time.Duration(c.warmFactor*float64(w.warm))
	for _, s := range contenders {
		if limit <= 0 || c.warmRun <= 0 || !inJava(s.name()) {
			continue
		}
		if done, ok := all[processOf(s.name())]; ok {
			all[s.name()] = done
			continue
		}
		done, err := warmUp(metricNamed(w.plots[0]), c.warmRuns, limit, func() (measured, error) {
			t := next(s)
			t.settings.duration = c.warmRun
			t.settings.runs = 1 // a series would otherwise measure all its rounds
			m, err := c.takeCompiling(w, t)
			if err == nil {
				fmt.Fprintf(c.out, "  warm-up  %-22s %s, compilers %.2f cores\n", s.title(), m.text(w), m.Values[compilerCores])
			}
			return m, err
		})
		if err != nil {
			return nil, err
		}
		all[s.name()] = done
	}
	return all, nil
}

func inJava(system string) bool { return processOf(system) == kafka || system == elasticmq }

// warmUp repeats a run until it is no better than the one before, and compilers have little to do.
// Otherwise it stops after most runs, or with the run that ends nearest to the limit.
func warmUp(by metric, most int, limit time.Duration, run func() (measured, error)) (warmup, error) {
	last, compiled, began := math.NaN(), -quietRuns, time.Now()
	for runs := 1; ; runs++ {
		m, err := run()
		if err != nil {
			return warmup{}, err
		}
		value := m.Values[by.name]
		gain := value/last - 1
		if !by.higher {
			gain = last/value - 1
		}
		if m.Values[compilerCores] > warmCompiling {
			compiled = runs
		}
		warm, took := gain <= warmGain && runs-compiled >= quietRuns, time.Since(began)
		if warm || runs == most || took+took/time.Duration(2*runs) >= limit {
			return warmup{Runs: runs, Seconds: int(took.Seconds()), Warm: warm}, nil
		}
		last = value
	}
}

// warming tells whether a system may have been still getting faster: its warm-up did not
// finish, and its compilers were busy in the rounds that count.
func (r *results) warming(system string) bool {
	return !r.Warmups[system].Warm && r.median(system, compilerCores) > warmCompiling
}

// warmupText says how warm a system was. It is empty if there is nothing to say.
func (r *results) warmupText(system string) string {
	var sentences []string
	if seconds := r.Warmups[system].Seconds; seconds > 0 && processOf(system) == system {
		sentences = append(sentences, fmt.Sprintf("%s had a warm-up of %d seconds.", titleOf(system), seconds))
	}
	if r.warming(system) {
		sentences = append(sentences, fmt.Sprintf("%s was **not warm**: Java's compilers still took %.2f cores, so expect it to get faster.",
			titleOf(system), r.median(system, compilerCores)))
	}
	return strings.Join(sentences, " ")
}

// takeCompiling is take, and adds what Java's compilers used in the whole turn. It adds nothing if the
// turn has started a process: a new one always compiles.
func (c *comparison) takeCompiling(w *workload, t *turn) (measured, error) {
	if w.cold || !inJava(t.server.name()) {
		return c.take(w, t)
	}
	pids, began := t.server.pids(), time.Now()
	before, err1 := compilerTime(pids)
	m, err2 := c.take(w, t)
	after, err3 := compilerTime(pids)
	err := errors.Join(err1, err2, err3)
	if err == nil && after > 0 && slices.Equal(pids, t.server.pids()) {
		m.Values[compilerCores] = max(after-before, 0).Seconds() / time.Since(began).Seconds()
	}
	return m, err
}

// compilerThread is a part of the names of HotSpot's compiler threads. Linux keeps 15 bytes of a name.
const compilerThread = " CompilerThre"

// compilerTime returns the CPU time that the compiler threads of processes have used.
func compilerTime(pids []int) (sum time.Duration, err error) {
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // a pattern without fault
		for _, path := range threads {
			name, cpu, err := readStat(path)
			if threadEnded(err) {
				continue
			}
			if err != nil {
				return 0, err
			}
			if strings.Contains(name, compilerThread) {
				sum += cpu
			}
		}
	}
	return sum, nil
}
