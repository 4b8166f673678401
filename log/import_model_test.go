package log

import (
	"errors"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// transfer is a copy of a world's log that is being made, and survives crashes
// of where it is made.
type transfer struct {
	mem  *crashfs.Mem
	upTo uint64 // the newest entry of what was exported

	// flips is how many bits were flipped on the way, found how many of them
	// were noticed: a wrong offset in a compacted segment is at its end.
	flips, found int
}

// copyElsewhere builds the log anew in another file system, up to some durable
// entry, through crashes there and damage on the way. Now and then it leaves off
// in the middle, and the next one goes on from another export; where it comes to
// the end the world goes on with the copy.
func (w *world) copyElsewhere() {
	if w.m.durable+1 < w.m.first || w.dead {
		return
	}
	defer func(crash int) { w.crashIn = crash }(w.crashIn)
	w.crashIn = 0
	if w.copy == nil {
		w.copy = &transfer{mem: crashfs.NewMem(crashfs.MemOptions{SectorBytes: 64, Seed: w.rng.Uint64(), Now: w.now})}
		parent := filepath.Dir(testDir)
		must(w.t, w.copy.mem.MkdirAll(parent))
		must(w.t, w.copy.mem.SyncDir(filepath.Dir(parent)))
	}
	upTo := w.m.durable
	if w.rng.IntN(2) == 0 {
		upTo -= w.rng.Uint64N(min(upTo-w.m.first+2, 8))
	}
	if _, offset := w.l.Durable(); offset < w.l.SettledOffset() {
		w.fatal("durable up to offset %d, settled up to %d", offset, w.l.SettledOffset())
	}
	w.say("copy up to entry %d (first %d, last %d)", upTo, w.m.first, w.m.last())
	x, err := w.l.Export(upTo)
	if !w.check("export", err) {
		return
	}
	if x.Index != upTo || x.First != w.m.first {
		w.fatal("exported from %d to %d, expected %d to %d", x.First, x.Index, w.m.first, upTo)
	}
	w.copy.upTo = max(w.copy.upTo, upTo)
	for {
		done, err := w.importAll(x)
		if err != nil && !errors.Is(err, errCrash) && !w.failed {
			w.fatal("import: %v", err)
		}
		if err == nil && !done || err != nil && w.failed {
			return
		}
		if done {
			break
		}
	}
	w.check("abort", w.l.Abort())
	w.mem, w.copy = w.copy.mem, nil
	w.m.entries = w.m.entries[:upTo]
	w.m.durable = upTo
	if w.keyed != nil {
		w.cutKeyed(x.EndOffset)
	}
	w.open()
}

// importAll goes on with an import until it is done, or a crash.
func (w *world) importAll(x Export) (done bool, err error) {
	crashIn := w.rng.IntN(200)
	var after *crashfs.Mem
	fsys := crashfs.NewErrors(w.copy.mem, func(crashfs.Op) error {
		if crashIn--; crashIn == 0 {
			mode := []crashfs.CrashMode{crashfs.DropAll, crashfs.KeepAll, crashfs.Random, crashfs.Random}[w.rng.IntN(4)]
			after = w.copy.mem.CrashClone(mode, w.rng)
			w.say("crash %v of the import", mode)
		}
		if after != nil {
			return errCrash
		}
		return nil
	})
	defer func() {
		if after != nil {
			w.copy.mem = after
			done = false
			if err == nil {
				err = errCrash
			}
		}
	}()
	cfg := w.cfg
	cfg.FS = fsys
	im, err := NewImport(testDir, cfg, x)
	if err != nil {
		return false, err
	}
	defer im.Close()
	stop, flips := w.rng.IntN(100), 20
	for !im.Complete() {
		if done, total := im.Progress(); im.Lacks() < 0 || im.Lacks() > 2*(total-done) {
			w.fatal("import at %d of %d bytes lacks %d", done, total, im.Lacks())
		}
		for part := range im.Missing(1 + w.rng.IntN(300)) {
			if stop--; stop == 0 {
				w.say("import stops")
				return false, nil
			}
			r, err := w.l.FileRange(part)
			if err != nil {
				return false, err
			}
			b := readRange(w.t, r)
			if w.rng.IntN(10) == 0 && flips > 0 {
				flips--
				w.copy.flips++
				b[w.rng.IntN(len(b))] ^= 1 << w.rng.IntN(8)
			}
			err = im.Write(part, b)
			var damaged *DamagedPartError
			if errors.As(err, &damaged) {
				w.say("import: %v", err)
				if w.copy.found++; w.copy.found > w.copy.flips {
					w.fatal("sound bytes were refused: %v", err)
				}
				break
			}
			if err != nil {
				return false, err
			}
		}
	}
	if done, total := im.Progress(); done != total || total != x.Bytes() || im.Lacks() != 0 {
		w.fatal("import of %d bytes is at %d of %d and lacks %d", x.Bytes(), done, total, im.Lacks())
	}
	return true, im.Finish()
}

// forget drops the copy where it holds entries that the log has lost.
func (w *world) forget(last uint64) {
	if w.copy != nil && w.copy.upTo > last {
		w.copy = nil
	}
}

// TestImports copies logs, compacted ones too, again and again, through crashes
// on both sides.
func TestImports(t *testing.T) {
	worlds, seed := uint64(longtest.Count(t, 20, 150, 2000)), longtest.Seed(t)
	for i := range worlds {
		ok := t.Run(strconv.FormatUint(seed+i, 10), func(t *testing.T) {
			w := newWorld(t, seed+i)
			if (seed+i)%2 == 1 { // so that the seed says all
				w = keyedWorld(t, seed+i)
			}
			w.copies = true
			w.run(10)
		})
		if !ok {
			t.Fatalf("FANFOLD_SEED=%d", seed+i)
		}
	}
}
