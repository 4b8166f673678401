//go:build processes && unix

package main

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// harm is what is done to the file of a node that does not run, whose size is at
// least 2.
type harm struct {
	name string
	do   func(file string, random *rand.Rand) error
}

var (
	flipped = harm{"a bit flipped", func(file string, random *rand.Rand) error {
		f, err := os.OpenFile(file, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		size, err := usedBytes(file)
		if err != nil {
			return err
		}
		at := random.Int64N(size)
		var one [1]byte
		if _, err := f.ReadAt(one[:], at); err != nil {
			return err
		}
		one[0] ^= 1 << random.IntN(8)
		_, err = f.WriteAt(one[:], at)
		return err
	}}
	shortened = harm{"shortened", func(file string, random *rand.Rand) error {
		size, err := usedBytes(file)
		if err != nil {
			return err
		}
		return os.Truncate(file, random.Int64N(size))
	}}
	gone = harm{"gone", func(file string, _ *rand.Rand) error { return os.RemoveAll(file) }}
)

// usedBytes returns the length of a file, and of a segment or write-ahead log that without the zeros at its end.
func usedBytes(file string) (int64, error) {
	raw, err := os.ReadFile(file)
	if filepath.Ext(file) == ".log" || strings.HasPrefix(filepath.Base(file), "wal-") {
		raw = bytes.TrimRight(raw, "\x00")
	}
	return max(1, int64(len(raw))), err
}

// damages are the files and directories of a node that come to harm.
var damages = []struct {
	name  string
	glob  string // below the data directory
	harms []harm

	// startless says that the node may refuse to start, and name the file: then
	// it is given back as it was.
	startless bool
}{
	{"segment", "topics/*/*/*.log", []harm{flipped, shortened, gone}, false},
	{"journal", "topics/*/*/journal", []harm{flipped, shortened, gone}, false},
	{"mark", "topics/*/*/mark", []harm{flipped, shortened, gone}, false},
	{"index", "topics/*/*/*.index", []harm{flipped, shortened, gone}, false},
	{"manifest", "topics/*/*/manifest", []harm{flipped, shortened, gone}, false},
	{"write-ahead log", "wal-*", []harm{flipped, shortened, gone}, false},
	{"name", "topics/*/name", []harm{flipped, shortened, gone}, false},
	{"replica", "topics/*/[0-9]*", []harm{gone}, false},
	{"topic", "topics/*", []harm{gone}, false},
	{"all topics", "topics", []harm{gone}, false},
	{"votes", "votes", []harm{flipped, shortened, gone}, true},
	{"metadata's log", "metadata/raft.db", []harm{flipped, shortened, gone}, true},
	{"metadata's snapshot", "metadata/manifest", []harm{flipped, shortened, gone}, true},
	{"metadata", "metadata", []harm{gone}, false},
	{"cluster.json", "cluster.json", []harm{flipped, shortened, gone}, true},
	{"starts.json", "starts.json", []harm{flipped, shortened, gone}, false},
	{"fanfold.json", "fanfold.json", []harm{flipped, shortened, gone}, true},
}

// TestDamagedFilesLoseNothing flips bits in files of one node of a cluster,
// shortens and removes them, each kind of file, while it is down; once it runs
// again it is in sync again, without anybody's help but where it refuses to
// start and names the file. Nothing is lost, and no replica serves what is
// damaged.
func TestDamagedFilesLoseNothing(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	f := newFleet(t, 3)
	f.start()
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, pulseTopic)
	l.pace = 10
	l.begin()
	c := newChaos(f, seed)
	c.pulse = l.newPulse()
	refused, kinds := 0, map[string]bool{}
	var repairs []time.Duration // from the start of the process until all are in sync
	// Each kind comes up, and then as many as there are kills.
	for n := range max(kills, len(damages)) {
		d := damages[n%len(damages)]
		h := d.harms[c.random.IntN(len(d.harms))]
		f.awaitInSync()
		f.wait(c.upTo(500 * time.Millisecond))
		id := c.any()
		c.kill(id)
		s := f.node(id)
		file := s.choose(d.glob, c.random)
		if file == "" {
			s.launch()
			continue
		}
		kinds[d.name] = true
		kept := filepath.Join(f.root, "kept")
		copyAll(t, file, kept)
		t.Logf("node %d: %s: %s", id, strings.TrimPrefix(file, s.dataDir+"/"), h.name)
		if err := h.do(file, c.random); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		s.launch()
		serves := s.serves()
		if !serves || f.says(s, "use a newer fanfold") {
			// A flipped bit of a version looks like a format to come.
			refused++
			t.Logf("node %d says: %s", id, lastLine(s.Stderr()))
			if !serves && !d.startless || !strings.Contains(s.Stderr(), filepath.Base(file)) {
				t.Errorf("the node does not start, %s: %s: %s", file, h.name, s.tail())
			}
			s.Kill()
			copyAll(t, kept, file)
			s.launch()
		}
		f.awaitInSync()
		repairs = append(repairs, time.Since(began))
		t.Logf("in sync again after %d ms", time.Since(began).Milliseconds())
	}
	l.end()
	l.readReplicas(f)
	t.Logf("figures: %d files of %d kinds of %d were harmed, a node refused to start %d times; in sync again after a restart: %s; %s", len(repairs), len(kinds), len(damages), refused, spread(repairs), c)
	l.check()
}

// says tells whether a node says something, before all are in sync.
func (f *fleet) says(s *server, text string) bool {
	f.t.Helper()
	c := f.client()
	for began := time.Now(); time.Since(began) < syncWithin; f.wait(20 * time.Millisecond) {
		if strings.Contains(s.Stderr(), text) {
			return true
		}
		if f.inSync(context.Background(), c) == nil {
			return false
		}
	}
	return false
}

// choose is one of the node's files, "" where there is none that is not empty.
func (s *server) choose(glob string, random *rand.Rand) string {
	s.t.Helper()
	files, err := filepath.Glob(filepath.Join(s.dataDir, glob))
	if err != nil {
		s.t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(file string) bool {
		info, err := os.Stat(file)
		return err != nil || !info.IsDir() && info.Size() < 2
	})
	if len(files) == 0 {
		return ""
	}
	return files[random.IntN(len(files))]
}

// serves waits until the node serves, or has ended.
func (s *server) serves() bool {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	err := s.Await(ctx, func(out string) bool { return strings.Contains(out, "Ctrl-C stops it.") })
	if err != nil && s.Running() {
		s.t.Fatalf("the node neither serves nor ends: %v", err)
	}
	return err == nil
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return lines[len(lines)-1]
}

// copyAll copies a file or directory.
func copyAll(t *testing.T, from, to string) {
	t.Helper()
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(from)
	if err == nil && info.IsDir() {
		err = os.CopyFS(to, os.DirFS(from))
	} else if err == nil {
		var b []byte
		if b, err = os.ReadFile(from); err == nil {
			err = os.WriteFile(to, b, 0o600)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}
