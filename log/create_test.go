package log

import (
	"context"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// What a log begins with is durable with it, and nothing that one gets that is there.
func TestFounding(t *testing.T) {
	fsys := crashfs.NewMem(crashfs.MemOptions{})
	conf := testConfig(fsys)
	conf.Founding = []Entry{{Index: 1, Term: 1, Kind: 5, Data: []byte("first")}, {Index: 2, Term: 1, Kind: 6}}
	l, err := Open(context.Background(), testDir, conf)
	must(t, err)
	fsys = fsys.CrashClone(crashfs.DropAll, nil)
	must(t, l.Abort())
	conf.FS, conf.Founding = fsys, []Entry{{Index: 1, Term: 3, Kind: 7}}
	l, err = Open(context.Background(), testDir, conf)
	must(t, err)
	defer l.Close()
	if index, term := l.Last(); index != 2 || term != 1 {
		t.Errorf("ends with entry %d of term %d", index, term)
	}
	if e, err := l.Entry(1); err != nil || e.Kind != 5 || string(e.Data) != "first" {
		t.Errorf("begins with %+v: %v", e, err)
	}
}

// A log has an index file from the first entry on that goes into it: one with little
// in it has none, written, closed or opened again.
func TestSmallLogHasNoIndex(t *testing.T) {
	fsys := crashfs.NewMem(crashfs.MemOptions{})
	has := func() bool {
		names, err := fsys.List(testDir)
		must(t, err)
		return slices.Contains(names, segmentName(0, indexSuffix))
	}
	l := openTest(t, fsys)
	put := func() {
		t.Helper()
		last, _ := l.Last()
		must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Data: testBatch(t, 1, 1, "small")}}))
	}
	put()
	must(t, l.Close())
	if has() {
		t.Error("an index file without entries")
	}
	l = openTest(t, fsys)
	if has() {
		t.Error("an index file without entries, opened again")
	}
	for range 5 {
		put()
	}
	must(t, l.Close())
	if !has() {
		t.Error("no index file, with entries")
	}
	l = openTest(t, fsys)
	defer l.Close()
	if got := l.EndOffset(); got != 6 {
		t.Errorf("ends at offset %d", got)
	}
}
