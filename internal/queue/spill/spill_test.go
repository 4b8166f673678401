package spill

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// testFile is a scratch file that can fail.
type testFile struct {
	*os.File
	full bool
}

var errFull = errors.New("no space left")

func (f *testFile) WriteAt(b []byte, at int64) (int, error) {
	if f.full {
		return 0, errFull
	}
	return f.File.WriteAt(b, at)
}

func newTestStore(t *testing.T, memory int64) (s *Store, f *testFile, failures *[]error) {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "scratch"))
	if err != nil {
		t.Fatal(err)
	}
	f, failures = &testFile{File: file}, new([]error)
	s = New(Config{
		MemoryBytes: memory, Create: func() (File, error) { return f, nil },
		Failed: func(err error) { *failures = append(*failures, err) },
	})
	t.Cleanup(func() { _ = file.Close() })
	return s, f, failures
}

func wantPage(t *testing.T, p *Page, want []byte) {
	t.Helper()
	if got, err := p.Read(new([]byte)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the page has %d bytes, %v; want %d others", len(got), err, len(want))
	}
}

func TestPagesBeyondTheLimitGoToTheFileAndAreFreed(t *testing.T) {
	s, _, _ := newTestStore(t, 3000)
	var pages []*Page
	for i := range 10 {
		pages = append(pages, s.Put(bytes.Repeat([]byte{byte(i)}, 1000)))
	}
	if memory, file := s.Size(); memory != 3000 || file != 7*1024 {
		t.Errorf("%d bytes in memory, %d in the file", memory, file)
	}
	for i, p := range pages {
		wantPage(t, p, bytes.Repeat([]byte{byte(i)}, 1000))
	}
	clear(pages)
	for deadline := time.Now().Add(time.Minute); ; runtime.GC() {
		s.Trim()
		memory, file := s.Size()
		if memory+file == 0 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("without pages, %d bytes are in memory, and %d in the file", memory, file)
		}
	}
}

func TestPagesStayInMemoryWhileTheDiskIsFull(t *testing.T) {
	s, f, failures := newTestStore(t, 0)
	f.full = true
	a, b := s.Put([]byte("a")), s.Put([]byte("b"))
	f.full = false
	c := s.Put([]byte("c"))
	if memory, _ := s.Size(); memory != 2 || len(*failures) != 1 || !errors.Is((*failures)[0], errFull) {
		t.Errorf("%d bytes are in memory; reported: %v", memory, *failures)
	}
	wantPage(t, a, []byte("a"))
	wantPage(t, b, []byte("b"))
	wantPage(t, c, []byte("c"))
}

func TestDamageIsReported(t *testing.T) {
	s, f, _ := newTestStore(t, 0)
	set := NewSet(s)
	for i := range int64(leafPairs * (openLeaves + 2)) {
		set.Add(Pair{0, i})
	}
	if _, err := f.WriteAt([]byte("damage"), 100); err != nil {
		t.Fatal(err)
	}
	if set.From(Pair{}); set.Err() == nil {
		t.Error("a damaged page was read without an error")
	}
}

func TestSetAgainstASlice(t *testing.T) {
	defer func(pairs, open int) { leafPairs, openLeaves = pairs, open }(leafPairs, openLeaves)
	leafPairs, openLeaves = 8, 2
	store, _, _ := newTestStore(t, 0)
	longtest.Check(t, func(t *rapid.T) {
		s, want := NewSet(store), []Pair{}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			p := Pair{rapid.Int64Range(-2, 2).Draw(t, "a"), rapid.Int64Range(-20, 20).Draw(t, "b")}
			add := rapid.Bool().Draw(t, "add")
			for range rapid.IntRange(1, 20).Draw(t, "neighbours") {
				switch i, found := slices.BinarySearchFunc(want, p, Pair.Compare); {
				case add && !found:
					want = slices.Insert(want, i, p)
				case !add && found:
					want = slices.Delete(want, i, i+1)
				}
				if add {
					s.Add(p)
				} else {
					s.Remove(p)
				}
				p.B++
			}
			got := []Pair{}
			for p, ok := s.From(Pair{-3, 0}); ok; p, ok = s.From(Pair{p.A, p.B + 1}) {
				got = append(got, p)
			}
			if !slices.Equal(got, want) || s.Len() != len(want) || s.Err() != nil || len(s.open) > openLeaves {
				t.Fatalf("%d pairs %v, %v, with %d open leaves; want %v", s.Len(), got, s.Err(), len(s.open), want)
			}
		}
	})
}
