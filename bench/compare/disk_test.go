//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/bench"
)

func TestDiskAlone(t *testing.T) {
	dir := t.TempDir()
	l := bench.Load{Brokers: []string{"unused"}, Topic: "unused", RecordBytes: 1024, Rate: 200, Clients: 2, Duration: 2 * time.Second}
	m := measured{Values: sample{}}
	if err := m.diskAlone(t.Context(), dir, l); err != nil {
		t.Fatal(err)
	}
	if _, ok := m.Values[diskP50]; !ok || m.Values[diskP99] < m.Values[diskP50] {
		t.Errorf("measured %v", m.Values)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("files are left: %v (%v)", left, err)
	}
	if err := m.diskAlone(t.Context(), filepath.Join(dir, "missing"), l); err == nil || !strings.Contains(err.Error(), "missing") {
		t.Errorf("a directory that does not exist: %v", err)
	}
}

// A file that grows would make each sync store its length too.
func TestSyncedFileDoesNotGrow(t *testing.T) {
	f, err := newSyncedFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for range 10 {
		if err := f.Exchange(make([]byte, syncedFileBytes/3-1)); err != nil {
			t.Fatal(err)
		}
	}
	if info, err := f.(*syncedFile).file.Stat(); err != nil || info.Size() != syncedFileBytes {
		t.Errorf("the file is %+v (%v)", info, err)
	}
}
