//go:build linux

package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/bench"
)

// results are one workload's, as its file holds them.
type results struct {
	Workload string            `json:"workload"`
	Title    string            `json:"title"`
	Started  time.Time         `json:"started"`
	Command  string            `json:"command"`
	Machine  machine           `json:"machine"`
	Versions map[string]string `json:"versions"`
	LeftOut  map[string]string `json:"left_out,omitempty"` // systems, and why
	Warmups  map[string]warmup `json:"warmups,omitempty"`
	Runs     []measured        `json:"runs"`

	RoundSeconds float64 `json:"round_seconds,omitempty"`
}

// measured is one run of one system.
type measured struct {
	System   string     `json:"system"`
	Round    int        `json:"round"` // from 1
	Values   sample     `json:"values"`
	Verified *bench.Sum `json:"verified,omitempty"` // read back, and the same as acknowledged

	Ack      *bench.Distribution `json:"ack,omitempty"`
	EndToEnd *bench.Distribution `json:"end_to_end,omitempty"`

	later []sample // the further rounds of a series
}

type machine struct {
	CPU        string `json:"cpu"`
	Cores      int    `json:"cores"`
	MemoryMiB  int64  `json:"memory_mib"`
	Kernel     string `json:"kernel"`
	FileSystem string `json:"file_system"`
	Go         string `json:"go"`
	LoadBefore string `json:"load_before"` // the machine's load averages when the workload began

	SyncMillis float64 `json:"sync_ms,omitempty"`   // see measureSync
	CPUScore   float64 `json:"cpu_score,omitempty"` // see measureCPU
}

func (m machine) String() string {
	return fmt.Sprintf("%s, %d cores, %.0f GiB of memory, %s, %s, Go %s", m.CPU, m.Cores, float64(m.MemoryMiB)/1024, m.Kernel, m.FileSystem, m.Go)
}

// values are a system's, in the order of rounds.
func (r *results) values(system, metric string) []float64 {
	var v []float64
	for _, run := range r.Runs {
		if x, ok := run.Values[metric]; ok && run.System == system {
			v = append(v, x)
		}
	}
	return v
}

// save writes the results' file in one step.
func (r *results) save(dir string) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	path := resultsFile(dir, r.Workload)
	if err := os.WriteFile(path+".new", append(text, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func resultsFile(dir, workload string) string { return filepath.Join(dir, workload+".json") }

// loadResults reads a workload's file; nil without an error means there is none.
func loadResults(dir, workload string) (*results, error) {
	text, err := os.ReadFile(resultsFile(dir, workload))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r := &results{}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("read results of %s: %w", workload, err)
	}
	return r, nil
}

// describeMachine says where the numbers come from; dir is where data is.
func describeMachine(dir string) machine {
	m := machine{Cores: runtime.NumCPU(), Go: strings.TrimPrefix(runtime.Version(), "go")}
	m.CPU = firstField("/proc/cpuinfo", "model name")
	var name unix.Utsname
	if unix.Uname(&name) == nil {
		release := unix.ByteSliceToString(name.Release[:])
		m.Kernel = unix.ByteSliceToString(name.Sysname[:]) + " " + strings.SplitN(release, "-", 2)[0]
	}
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) == nil {
		m.MemoryMiB = int64(info.Totalram) * int64(info.Unit) >> 20
	}
	m.FileSystem = fileSystem(dir)
	if load, err := os.ReadFile("/proc/loadavg"); err == nil {
		m.LoadBefore = strings.Join(strings.Fields(string(load))[:3], " ")
	}
	return m
}

// fileSystem is the type of the one that a directory is on.
func fileSystem(dir string) string {
	mounts, err := os.ReadFile("/proc/mounts")
	if err != nil {
		return ""
	}
	found, longest := "", 0
	for line := range strings.Lines(string(mounts)) {
		f := strings.Fields(line)
		if len(f) < 3 || len(f[1]) < longest {
			continue
		}
		if f[1] == "/" || dir == f[1] || strings.HasPrefix(dir, f[1]+"/") {
			found, longest = f[2], len(f[1])
		}
	}
	return found
}

// firstField is the first value of a key in a file of "key : value" lines.
func firstField(path, key string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if k, v, ok := strings.Cut(lines.Text(), ":"); ok && strings.TrimSpace(k) == key {
			return strings.TrimSpace(v)
		}
	}
	return ""
}

// text is a run in one line: what the workload plots.
func (r measured) text(w *workload) string {
	var parts []string
	for _, m := range metrics {
		v, ok := r.Values[m.name]
		if ok && slices.Contains(w.plots, m.name) {
			parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %s %s", m.text, m.number(v), m.unit)))
		}
	}
	if r.Verified != nil {
		parts = append(parts, fmt.Sprintf("%d records verified", r.Verified.Records))
	}
	return strings.Join(parts, ", ")
}

// median is that of a system's rounds, or NaN.
func (r *results) median(system, metric string) float64 { return median(r.values(system, metric)) }

// having are the systems that have a value of a metric, in the order of tables.
func (r *results) having(metric string) []string {
	var names []string
	for _, s := range allSystems("", "", "") {
		if len(r.values(s.name(), metric)) > 0 {
			names = append(names, s.name())
		}
	}
	return names
}
