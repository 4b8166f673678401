//go:build ci

package replication

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/log"
)

// testPlan is the plan of a log with all that there can be in one.
func testPlan(t testing.TB) installPlan {
	t.Helper()
	rep := openReplica(t, newMem(t), withSegments(2000))
	defer rep.close()
	rng := rand.New(rand.NewPCG(3, 3))
	for range 60 {
		rep.putKeyed(rng)
		rep.mustPut(-1)
	}
	l := rep.recorder.log
	rep.drop(l.EndOffset() / 4)
	for range 2 {
		if err := rep.group.Settle(t.Context(), l.EndOffset()/2); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Compact(t.Context(), log.CompactOptions{UpTo: l.EndOffset()}); err != nil {
			t.Fatal(err)
		}
	}
	p, ok, err := rep.group.plan(t.Context(), true)
	if err != nil || !ok {
		t.Fatal(ok, err)
	}
	return p
}

func TestPlanEncoding(t *testing.T) {
	p := testPlan(t)
	b := p.encode()
	got, m, err := decodePlan(b)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, p) || m.index > p.log.Index || len(p.log.Segments) < 4 {
		t.Errorf("%+v comes back as %+v, %+v", p, got, m)
	}
	for n := range b {
		if _, _, err := decodePlan(b[:n]); err == nil {
			t.Fatalf("the first %d of %d bytes are taken", n, len(b))
		}
	}
}

// Whatever a plan says, nothing of it is taken for a log that is none.
func FuzzPlan(f *testing.F) {
	b := testPlan(f).encode()
	f.Add(b, b[:40])
	f.Add(b[:len(b)-1], []byte{})
	f.Fuzz(func(t *testing.T, b, data []byte) {
		p, _, err := decodePlan(b)
		if err != nil {
			return
		}
		again, _, err := decodePlan(p.encode())
		if err != nil || !reflect.DeepEqual(again, p) {
			t.Fatalf("%+v comes back as %+v, %v", p, again, err)
		}
		mem := crashfs.NewMem(crashfs.MemOptions{})
		im, err := log.NewImport("/log/install", log.Config{FS: mem}, p.log)
		if err != nil {
			return
		}
		defer im.Close()
		for part := range im.Missing(1 << 10) {
			if len(data) < part.Bytes {
				return
			}
			if err := im.Write(part, data[:part.Bytes]); err != nil {
				return
			}
			data = data[part.Bytes:]
		}
		if !im.Complete() {
			return
		}
		if err := im.Finish(); err != nil {
			t.Fatal(err)
		}
		l, err := log.Open(t.Context(), "/log/install", log.Config{FS: mem})
		if err != nil {
			t.Fatalf("what was imported does not open: %v", err)
		}
		defer l.Abort()
		if last, term := l.Last(); last != p.log.Index || term != p.log.Term {
			t.Errorf("the log ends at entry %d of term %d, the plan at %d of %d", last, term, p.log.Index, p.log.Term)
		}
	})
}

func FuzzInstallRequests(f *testing.F) {
	part := partRequest{group: testGroup(2), part: log.FilePart{File: log.SegmentFile{BaseOffset: 77, Generation: 2}, Pos: 1 << 40, Bytes: 1 << 20}}
	f.Add(part.encode(), uint16(3))
	f.Add(partRequest{group: testGroup(1), plan: 9}.encode(), uint16(0))
	f.Add(manifestRequest{group: testGroup(3), blank: true}.encode(), uint16(1))
	f.Add(planRef{id: 7, bytes: 1 << 20, crc: 5}.encode(), uint16(2))
	f.Add(demand{written: 1 << 50, needed: true}.encode(), uint16(0))
	f.Add([]byte{partBytes, 1, 2, 3}, uint16(3))
	f.Fuzz(func(t *testing.T, b []byte, n uint16) {
		if q, err := decodePartRequest(b); err == nil {
			if again, err := decodePartRequest(q.encode()); err != nil || again != q {
				t.Errorf("%+v comes back as %+v, %v", q, again, err)
			}
		}
		if q, err := decodeManifestRequest(b); err == nil {
			if again, err := decodeManifestRequest(q.encode()); err != nil || again != q {
				t.Errorf("%+v comes back as %+v, %v", q, again, err)
			}
		}
		if ref, err := decodePlanRef(b); err == nil {
			if again, err := decodePlanRef(ref.encode()); err != nil || again != ref {
				t.Errorf("%+v comes back as %+v, %v", ref, again, err)
			}
		}
		if d := (demand{}); d.decode(b) == nil {
			if again := (demand{}); again.decode(d.encode()) != nil || again != d {
				t.Errorf("%+v comes back as %+v", d, again)
			}
		}
		took := -1
		if err := decodePart(b, int(n), func(p []byte) { took = len(p) }); (err == nil) != (took == int(n)) {
			t.Errorf("a part of %d bytes: %d are taken, %v", n, took, err)
		}
	})
}
