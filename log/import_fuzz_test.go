package log

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// importedBytes gives what an export and the segments' bytes are as the arguments
// of FuzzImport.
func importedBytes(f *testing.F, upTo uint64, settle, compact bool) (journal, sizes, data []byte) {
	l := openOS(f, testDir, testConfig(crashfs.NewMem(crashfs.MemOptions{})))
	defer l.Abort()
	must(f, l.AppendLeader([]Entry{{Index: 1, Term: 1, Kind: 5, Data: []byte("begin")}}))
	fill(f, l, 12, 300)
	last, _ := l.Last()
	must(f, l.AppendLeader([]Entry{{Index: last + 1, Term: 2, Kind: 7}, {Index: last + 2, Term: 3, Data: testBatch(f, 2, 9, "v")}}))
	must(f, l.Sync())
	if settle {
		must(f, l.Settle(l.EndOffset()))
	}
	if compact {
		_, err := l.Compact(f.Context(), CompactOptions{UpTo: l.EndOffset()})
		must(f, err)
	}
	if upTo == 0 {
		upTo = last + 2
	}
	x, err := l.Export(upTo)
	must(f, err)
	for _, file := range x.Segments {
		sizes = binary.BigEndian.AppendUint16(sizes, uint16(file.Bytes))
		r, err := l.FileRange(FilePart{File: file, Bytes: int(file.Bytes)})
		must(f, err)
		data = append(data, readRange(f, r)...)
	}
	return x.Journal[journalHeaderBytes:], sizes, data
}

// FuzzImport builds logs from arbitrary journals and segments: it refuses them,
// or the log opens, sound, as it was exported.
func FuzzImport(f *testing.F) {
	for _, c := range []struct {
		upTo            uint64
		settle, compact bool
	}{{0, false, false}, {5, false, false}, {0, true, false}, {0, true, true}} {
		journal, sizes, data := importedBytes(f, c.upTo, c.settle, c.compact)
		f.Add(journal, sizes, data, c.upTo, uint64(3), int64(14))
	}
	f.Fuzz(func(t *testing.T, journal, sizes, data []byte, index, term uint64, end int64) {
		fixCRCs(journal)
		h := journalHeader{generation: 1, first: segmentStart{firstIndex: 1}, bytes: journalHeaderBytes + int64(len(journal))}
		x := Export{Index: index, Term: term, EndOffset: end, Journal: append(h.append(nil), journal...)}
		mem := crashfs.NewMem(crashfs.MemOptions{})
		must(t, vfs.WriteFileAtomic(mem, "/", "/journal", x.Journal))
		file, err := mem.Open("/journal")
		must(t, err)
		state, _, _, err := replayJournal(file)
		if err != nil {
			return
		}
		for i, seg := range state.segs {
			part := SegmentFile{BaseOffset: seg.base, Generation: seg.gen, Bytes: seg.bytes}
			if seg.gen == 0 && len(sizes) >= 2*i+2 {
				part.Bytes = int64(binary.BigEndian.Uint16(sizes[2*i:]))
			}
			x.Segments = append(x.Segments, part)
		}
		cfg := testConfig(mem)
		im, err := NewImport(testDir, cfg, x)
		if err != nil {
			return
		}
		defer im.Close()
		for !im.Complete() {
			before := len(data)
			for part := range im.Missing(100) {
				if len(data) < part.Bytes {
					return
				}
				err := im.Write(part, data[:part.Bytes])
				data = data[part.Bytes:]
				var damaged *DamagedPartError
				if errors.As(err, &damaged) {
					break
				}
				if errors.Is(err, errNotExported) {
					return // a segment without bytes is looked at last
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if len(data) == before && !im.Complete() {
				t.Fatal("it is not complete, and nothing is missing")
			}
		}
		must(t, im.Finish())
		l := openOS(t, testDir, cfg)
		defer l.Abort()
		if last, lastTerm := l.Last(); last != index || lastTerm != term && last >= l.First() || l.EndOffset() != end {
			t.Fatalf("the log ends with entry %d of term %d at offset %d, exported were %d, %d, %d", last, lastTerm, l.EndOffset(), index, term, end)
		}
		if err := l.Scrub(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
	})
}
