package log

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/vfs"
)

// lostPower is what a loss of power has left of two logs whose newest entries are only in one file
// of the write-ahead log.
type lostPower struct {
	t      *testing.T
	mem    *crashfs.Mem
	file   string
	size   int64
	blocks []walBlock
	all    [2][]byte // the batches of each log
}

// walBlock is a block with one entry.
type walBlock struct {
	pos    int64
	log    int
	offset int64 // of its batch; −1: it is an entry of the journal
}

// afterPowerLoss gives log 0 a mark that knows of all entries, and log 1 none.
func afterPowerLoss(t *testing.T, test func(t *testing.T, p *lostPower)) {
	withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
		w := r.logs[0].member.Load().wal
		w.tick() // so the rest goes into a second file
		synctest.Wait()
		w.removeFree()
		p, pos := &lostPower{t: t}, int64(walHeaderBytes)
		for i := range 8 {
			l := r.logs[i%2]
			block := walBlock{pos: pos, log: i % 2, offset: l.EndOffset()}
			if last, _ := l.Last(); i/2 == 2 {
				block.offset = -1
				must(t, l.AppendLeader([]Entry{{Index: last + 1, Term: 1, Kind: 1}}))
			} else {
				appendOne(t, l, 3)
			}
			must(t, l.Sync())
			p.blocks, pos = append(p.blocks, block), w.current.pos
			p.all[i%2] = readAll(t, l, 0, l.EndOffset())
		}
		must(t, errors.Join(r.logs[0].WriteMark(), r.logs[0].mark.file.Sync(), r.mem.SyncDir("/data/0")))
		p.mem, p.file, p.size = r.mem.CrashClone(crashfs.DropAll, nil), w.current.Name(), w.current.size
		test(t, p)
	})
}

// with changes the file of the write-ahead log in a copy.
func (p *lostPower) with(change func(f vfs.File, size int64)) *crashfs.Mem {
	mem := p.mem.CrashClone(crashfs.KeepAll, nil)
	f, err := mem.OpenReadWrite(p.file)
	must(p.t, err)
	change(f, p.size)
	must(p.t, errors.Join(f.Sync(), f.Close()))
	return mem
}

// wantDamage checks that each way to look at the logs names the file and the position.
func (p *lostPower) wantDamage(mem *crashfs.Mem, pos int64) {
	t := p.t
	t.Helper()
	_, alone := Open(t.Context(), "/data/0", Config{FS: mem})
	_, replayed := ReplayWAL(t.Context(), mem, "/", "data")
	_, later := Open(t.Context(), "/data/1", Config{FS: mem})
	for _, err := range []error{alone, replayed, later} {
		if damage, ok := errors.AsType[*CorruptionError](err); !ok || damage.File != p.file || damage.Pos != pos {
			t.Fatalf("damage at byte %d: %v", pos, err)
		}
	}
	report, err := Verify(t.Context(), mem, "/data/1", VerifyOptions{})
	if err != nil || !names(report.Damage, filepath.Base(p.file), pos) {
		t.Fatalf("damage at byte %d: Verify says %+v, %v", pos, report, err)
	}
}

// accept accepts the loss, and checks that each log has all batches before its first lost one.
func (p *lostPower) accept(mem *crashfs.Mem, lost ...walBlock) {
	t := p.t
	t.Helper()
	for i, all := range p.all {
		dir, end := fmt.Sprint("/data/", i), int64(joinAfter+4)
		for _, b := range lost {
			if b.log == i && b.offset >= 0 {
				end = min(end, b.offset)
			}
		}
		_, err := AcceptWALLoss(t.Context(), mem, dir, func() error { return nil })
		must(t, err)
		l := openOS(t, dir, Config{FS: mem})
		if l.EndOffset() != end || !bytes.HasPrefix(all, readAll(t, l, 0, end)) {
			t.Fatalf("without %v, log %d ends at %d and not at %d, or has other records", lost, i, l.EndOffset(), end)
		}
		appendEach(t, l, 1, 10)
		must(t, errors.Join(l.Scrub(t.Context(), nil), l.Close()))
	}
	_, err := ReplayWAL(t.Context(), mem, "/", "data")
	if left, _ := mem.List("/"); err != nil || len(left) != 1 {
		t.Fatalf("in the end there are %v: %v", left, err)
	}
}

func TestFlippedBitsInTheWAL(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		step := longtest.Size[int64](t, 25, 7, 1)
		header := walBlock{offset: -1}
		for i, block := range append([]walBlock{header}, p.blocks[:len(p.blocks)-1]...) {
			for bit := 8 * block.pos; bit < 8*p.blocks[i].pos; bit += step {
				mem := p.with(flip(t, bit/8, int(bit%8)))
				p.wantDamage(mem, block.pos)
				p.accept(mem, block)
			}
		}
	})
}

func TestOnlyTheLastBlockCountsAsTorn(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		last := p.blocks[len(p.blocks)-2:]
		p.mem = p.with(flip(t, last[1].pos+50, 0))
		both := p.with(flip(t, last[0].pos+50, 0))
		p.wantDamage(both, last[0].pos)
		p.accept(both, last...)

		_, err := ReplayWAL(t.Context(), p.mem, "/", "data")
		must(t, err)
		p.accept(p.mem, last[1])
	})
}

func TestWALThatIsCutOffOrWiped(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		for size, lost := range map[int64][]walBlock{0: p.blocks, p.blocks[3].pos: p.blocks[3:], p.blocks[6].pos + 1: p.blocks[6:]} {
			mem := p.with(func(f vfs.File, _ int64) { must(t, f.Truncate(size)) })
			p.wantDamage(mem, size)
			p.accept(mem, lost...)
		}
		mem := p.with(func(f vfs.File, size int64) { must(t, writeFull(f, zeros[:size], 0)) })
		p.wantDamage(mem, 0)
		p.accept(mem, p.blocks...)
	})
}

// The next valid block may be further away than the reader's buffer reaches.
func TestLargeHoleInTheWAL(t *testing.T) {
	withWAL(t, 1, 8*bodyWindow, func(t *testing.T, r *walRig) {
		f := r.logs[0].member.Load().wal.current
		from := f.pos
		for f.pos < 3*bodyWindow {
			appendEach(t, r.logs[0], 1, 20_001)
		}
		r.checkPowerLoss()
		must(t, writeFull(f, make([]byte, 2*bodyWindow), from))
		_, err := ReplayWAL(t.Context(), r.mem.CrashClone(crashfs.KeepAll, nil), "/", "data")
		if damage, ok := errors.AsType[*CorruptionError](err); !ok || damage.Pos != from {
			t.Errorf("the replay says %v", err)
		}
	})
}

func TestMissingWALFile(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		must(t, p.mem.Rename(p.file, "/data/.away"))
		p.wantDamage(p.mem, -1)
		p.accept(p.mem.CrashClone(crashfs.KeepAll, nil), p.blocks...)

		must(t, p.mem.Rename("/data/.away", p.file))
		_, err := ReplayWAL(t.Context(), p.mem, "/", "data")
		must(t, err)
		must(t, openOS(t, "/data/0", Config{FS: p.mem}).Close())
		p.accept(p.mem)
	})
}

// People remove such files by a pattern, and then whatever else the error names.
func TestWALThatIsRemovedByHand(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		for _, pattern := range []string{"*wal*", witnessPrefix + "*"} {
			all, err := p.mem.List("/")
			must(t, err)
			for _, name := range all {
				if matches, _ := filepath.Match(pattern, name); matches {
					must(t, p.mem.Remove("/"+name))
				}
			}
			p.wantDamage(p.mem, -1)
		}
		p.accept(p.mem, p.blocks...)
	})
}

// The damaged file stays while logs wait for it. It says nothing about logs that joined later.
func TestWALDamageOfAnEarlierRun(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		mem := p.with(flip(t, p.blocks[2].pos, 0))
		s := NewSyncScheduler(SyncConfig{FS: mem, Dir: "/", WALBytes: 1 << 20})
		l := openOS(t, "/data/2", Config{FS: mem, Syncer: s})
		appendEach(t, l, 10, 10)
		after := mem.CrashClone(crashfs.DropAll, nil)
		must(t, errors.Join(l.Close(), s.Close()))
		p.wantDamage(after, p.blocks[2].pos)
		if l = openOS(t, "/data/2", Config{FS: after}); l.EndOffset() != 10 {
			t.Errorf("it ends at %d", l.EndOffset())
		}
		must(t, l.Close())
	})
}

func TestCrashWhileALossIsAccepted(t *testing.T) {
	afterPowerLoss(t, func(t *testing.T, p *lostPower) {
		mem, rng := p.with(flip(t, p.blocks[2].pos, 0)), rand.New(rand.NewPCG(1, 2))
		p.wantDamage(mem, p.blocks[2].pos)
		_, err := AcceptWALLoss(t.Context(), crashfs.NewErrors(mem, func(crashfs.Op) error {
			p.accept(mem.CrashClone(crashfs.Random, rng), p.blocks[2])
			return nil
		}), "/data/0", func() error { return nil })
		must(t, err)
	})
}

// A log that is opened again reads the write-ahead log while others write it.
func TestWALInUseIsNotDamaged(t *testing.T) {
	withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
		must(t, r.logs[0].Abort())
		appendEach(t, r.logs[1], 40, 10) // so that the file has room for more
		writes := 4
		r.logs[0] = openOS(t, "/data/0", Config{FS: crashfs.NewErrors(r.mem, func(op crashfs.Op) error {
			if op.Kind == crashfs.OpRead && isWALFile(filepath.Base(op.Path)) && writes > 0 {
				writes--
				appendEach(t, r.logs[1], 2, 10)
			}
			return nil
		})})
	})
}

func TestDamageInTheWALOfAnEarlierRelease(t *testing.T) {
	root := t.TempDir()
	must(t, os.CopyFS(root, os.DirFS("testdata/crashed")))
	f, err := vfs.OS.OpenReadWrite(filepath.Join(root, walFiles(t, vfs.OS, root)[0]))
	must(t, err)
	flip(t, 300, 0)(f, 0)
	must(t, f.Close())
	if _, err := ReplayWAL(t.Context(), vfs.OS, root, "data"); !errors.As(err, new(*CorruptionError)) {
		t.Errorf("the replay says %v", err)
	}
}
