//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/pprof"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// What is measured of a node.
const (
	residentBytes = iota
	heapBytes     // that a collection has left
	goroutines
	openFiles // and sockets
	series    // at /metrics
	storedBytes
	storedFiles // and directories
	measures
)

// growthRules say by how much each measure may rise within the second half of a soak. The tolerances are
// absolute, so that a large constant part, such as the write-ahead log, hides nothing. They allow for
// the queues that come and go: on a busy machine more of them exist at a time.
var growthRules = [measures]struct {
	name      string
	tolerance int64
	bytes     bool
	disk      bool // it outlasts a process, so it is judged on all nodes
}{
	residentBytes: {name: "RSS", tolerance: 12 << 20, bytes: true},
	heapBytes:     {name: "live heap", tolerance: 3 << 19, bytes: true},
	goroutines:    {name: "goroutines", tolerance: 40},
	openFiles:     {name: "open files", tolerance: 50},
	series:        {name: "series", tolerance: 200},
	storedBytes:   {name: "disk", tolerance: 8 << 20, bytes: true, disk: true},
	storedFiles:   {name: "files on disk", tolerance: 80, disk: true},
}

// sample is a node at one moment of the run.
type sample struct {
	at     time.Duration
	pid    int
	values [measures]int64
}

func (s sample) String() string {
	var parts []string
	for m, v := range s.values {
		parts = append(parts, growthRules[m].name+" "+showMeasure(m, v))
	}
	return strings.Join(parts, ", ")
}

func showMeasure(m int, v int64) string {
	if growthRules[m].bytes {
		return showBytes(v)
	}
	return strconv.FormatInt(v, 10)
}

func showBytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

// growth has the medians of one measure in the first and the last third of a run's second half. Medians
// ignore peaks, and the teeth that retention and passing queues make.
type growth struct {
	measure  int
	from, to int64
}

func (g growth) tooMuch() bool { return g.to-g.from > growthRules[g.measure].tolerance }

func (g growth) String() string {
	return fmt.Sprintf("%s %s to %s", growthRules[g.measure].name, showMeasure(g.measure, g.from), showMeasure(g.measure, g.to))
}

// leastSamples is how many samples a median needs.
const leastSamples = 20

// growthOf returns the growth of a node in a run of that length: of all measures if the node was to live
// through the second half, and else of its disk. The error says why the samples prove nothing.
func growthOf(samples []sample, length time.Duration, lives bool) (all []growth, err error) {
	first := samplesBetween(samples, length/2, length*2/3)
	last := samplesBetween(samples, length*5/6, length)
	switch {
	case len(first) == 0 || len(last) == 0:
		return nil, errors.New("it has no samples")
	case lives && first[0].pid != last[len(last)-1].pid:
		err = errors.New("it was restarted, which hides leaks")
	case min(len(first), len(last)) < leastSamples:
		err = fmt.Errorf("it has only %d and %d samples", len(first), len(last))
	}
	for m, rule := range growthRules {
		if lives || rule.disk {
			all = append(all, growth{m, medianOf(first, m), medianOf(last, m)})
		}
	}
	return all, err
}

func samplesBetween(samples []sample, from, to time.Duration) []sample {
	return slices.DeleteFunc(slices.Clone(samples), func(s sample) bool { return s.at < from || s.at > to })
}

func medianOf(samples []sample, measure int) int64 {
	values := make([]int64, len(samples))
	for i := range samples {
		values[i] = samples[i].values[measure]
	}
	slices.Sort(values)
	return values[len(values)/2]
}

func TestGrowthIsToldFromNoise(t *testing.T) {
	const minute = 12 // samples
	for name, c := range map[string]struct {
		measure   int
		extra     func(i int64) int64 // in sample i of an hour
		restarted bool
		want      bool
	}{
		"only noise":                    {heapBytes, func(int64) int64 { return 0 }, false, false},
		"a cache fills in 25 minutes":   {heapBytes, func(i int64) int64 { return min(i, 25*minute) << 16 }, false, false},
		"a peak at the end":             {residentBytes, func(i int64) int64 { return i / (57 * minute) << 30 }, false, false},
		"segments come and go":          {storedBytes, func(i int64) int64 { return i % (2 * minute) << 20 }, false, false},
		"it shrinks":                    {openFiles, func(i int64) int64 { return -i }, false, false},
		"2 KiB leak a second":           {heapBytes, func(i int64) int64 { return i * 10 << 10 }, false, true},
		"3 goroutines leak a minute":    {goroutines, func(i int64) int64 { return 3 * i / minute }, false, true},
		"files leak from minute 40 on":  {openFiles, func(i int64) int64 { return max(0, i-40*minute) / 2 }, false, true},
		"a restarted node's disk grows": {storedBytes, func(i int64) int64 { return i << 16 }, true, true},
	} {
		random := rand.New(rand.NewPCG(1, 2))
		var samples []sample
		for i := range int64(60 * minute) {
			s := sample{at: time.Duration(i) * time.Minute / minute}
			for m, rule := range growthRules {
				s.values[m] = 10*rule.tolerance + random.Int64N(2*rule.tolerance)
			}
			if s.values[c.measure] += c.extra(i); c.restarted {
				s.pid = int(i / minute)
			}
			samples = append(samples, s)
		}
		all, err := growthOf(samples, time.Hour, !c.restarted)
		if err != nil || len(all) == 0 {
			t.Fatalf("%s: %v, %v", name, all, err)
		}
		for _, g := range all {
			if g.tooMuch() != (c.want && g.measure == c.measure) {
				t.Errorf("%s: %v: too much is %v", name, g, g.tooMuch())
			}
		}
		if _, err := growthOf(samples, time.Hour, true); (err != nil) != c.restarted {
			t.Errorf("%s: as the node that lives: %v", name, err)
		}
		if _, err := growthOf(samples[:51*minute], time.Hour, false); err == nil {
			t.Errorf("%s: it is judged although most of the last samples are missing", name)
		}
	}
}

// checkGrowth prints the growth of each node, and judges it.
func (s *soak) checkGrowth(length time.Duration) {
	if length < growthNeeds {
		s.t.Logf("growth is not judged in less than %v", growthNeeds)
		return
	}
	var table []byte
	for i, samples := range s.samples {
		for _, one := range samples {
			table = fmt.Appendf(table, "node %d at %.0f s: %v\n", i+1, one.at.Seconds(), one)
		}
		all, err := growthOf(samples, length, i+1 == survivor)
		s.t.Logf("figures: node %d in the second half: %v", i+1, all)
		if err != nil {
			s.t.Errorf("the growth of node %d cannot be judged: %v", i+1, err)
		}
		for _, g := range all {
			if g.tooMuch() {
				s.t.Errorf("node %d grows: %v, and %s more are allowed", i+1, g, showMeasure(g.measure, growthRules[g.measure].tolerance))
			}
		}
	}
	s.keep("samples", table)
	s.t.Logf("figures: node %d over time:\n%s", survivor, overTime(s.samples[survivor-1], length))
}

// overTime returns a Markdown table with the medians of each sixth of a run.
func overTime(samples []sample, length time.Duration) string {
	text := "| minutes |"
	for _, rule := range growthRules {
		text += " " + rule.name + " |"
	}
	text += "\n|---|" + strings.Repeat("---|", measures)
	step := length / 6
	for from := time.Duration(0); from+step <= length; from += step {
		part := samplesBetween(samples, from, from+step)
		if len(part) == 0 {
			continue
		}
		text += fmt.Sprintf("\n| %.0f to %.0f |", from.Minutes(), (from + step).Minutes())
		for m := range growthRules {
			text += " " + showMeasure(m, medianOf(part, m)) + " |"
		}
	}
	return text
}

// sample measures all nodes.
func (s *soak) sample(at time.Duration) {
	for i, node := range s.fleet.nodes {
		one := sample{at: at, pid: node.PID()}
		metrics, err := s.get(s.ports[i].http, "/metrics")
		heap, err2 := s.get(s.ports[i].probe, "/live")
		if err = errors.Join(err, err2, one.read(string(metrics), string(heap)), one.walk(node.dataDir)); err != nil {
			s.t.Errorf("measure node %d: %v", i+1, err)
		}
		s.samples[i] = append(s.samples[i], one)
	}
}

// read takes the values from a page of metrics, and from the answer of the probe.
func (s *sample) read(metrics, heap string) (err error) {
	wanted := map[string]int{"process_resident_memory_bytes": residentBytes, "go_goroutines": goroutines, "process_open_fds": openFiles}
	for line := range strings.Lines(metrics) {
		if !strings.HasPrefix(line, "#") {
			s.values[series]++
		}
		name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if m, ok := wanted[name]; ok {
			if v, err := strconv.ParseFloat(text, 64); err == nil {
				s.values[m] = int64(v)
				delete(wanted, name)
			}
		}
	}
	if len(wanted) > 0 {
		return fmt.Errorf("its metrics lack %v", wanted)
	}
	s.values[heapBytes], err = strconv.ParseInt(heap, 10, 64)
	return err
}

// walk measures a data directory.
func (s *sample) walk(dir string) error {
	return filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // it was just removed
		}
		if err == nil {
			s.values[storedFiles]++
			s.values[storedBytes] += info.Size()
		}
		return err
	})
}

// profile keeps the metrics, and profiles of the heap and the goroutines, of the nodes that answer. Compare
// two with: go tool pprof -diff_base half-node-1.heap end-node-1.heap
func (s *soak) profile(when string) {
	for i, p := range s.ports {
		for kind, from := range map[string][2]string{
			"heap": {p.probe, "/debug/pprof/heap?gc=1"}, "goroutines": {p.probe, "/debug/pprof/goroutine?debug=1"}, "metrics": {p.http, "/metrics"},
		} {
			if content, err := s.get(from[0], from[1]); err == nil {
				s.keep(fmt.Sprintf("%s-node-%d.%s", when, i+1, kind), content)
			}
		}
	}
}

// get returns a page of a node or of its probe.
func (s *soak) get(address, path string) ([]byte, error) {
	via := s.webAs("viewer")
	if slices.ContainsFunc(s.ports, func(p soakPorts) bool { return p.probe == address }) {
		via = s.web
	}
	return s.fetch(&http.Client{Transport: via}, "http://"+address+path)
}

func (s *soak) fetch(c *http.Client, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(s.life, soakStall)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s has the status %d", url, resp.StatusCode)
	}
	return page, err
}

// probedCommand is the program with a port that shows its memory. os.Args are that port's address, and
// then the program's own arguments.
const probedCommand = "test-probed"

func init() {
	programs[probedCommand] = func() {
		runtime.MemProfileRate = 16 << 10 // small leaks show too
		mux := http.NewServeMux()
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/live", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, liveHeap()) })
		probe := &http.Server{Addr: os.Args[2], Handler: mux, ReadHeaderTimeout: time.Minute}
		go func() { panic(probe.ListenAndServe()) }()
		os.Args = slices.Delete(os.Args, 1, 3)
		main()
	}
}

// liveHeap returns the bytes that are in use in this process.
func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its contents through one collection
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
