package log

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/vfs"
)

// recovery opens a log: the numbered steps of the package comment.
type recovery struct {
	ctx context.Context
	l   *Log
	fs  vfs.FS
	dir string

	names  []string
	mark   mark
	marked bool // there is a usable mark

	journal      vfs.File
	journalKnown int64 // bytes of it that are known to be synced
	journalSize  int64
	state        *journalState

	segs    []*segment
	end     point
	unclean bool // something is to be made durable
	created bool // just now, durably
}

func (r *recovery) path(name string) string { return filepath.Join(r.dir, name) }

func (r *recovery) damaged(name string, format string, args ...any) error {
	return &CorruptionError{File: r.path(name), Pos: -1, Offset: -1, Cause: fmt.Errorf(format, args...)}
}

// do runs steps until one fails.
func (r *recovery) do(steps ...func() error) error {
	for _, step := range steps {
		if err := r.ctx.Err(); err != nil {
			return err
		}
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (r *recovery) run() error {
	err := r.do(
		r.clearLeftOvers,   // 1
		r.replayWAL,        // 1
		r.readMark,         // 2
		r.readJournal,      // 3
		r.finishTruncation, // 4
		r.removeDropped,    // 5
		r.openSealed,       // 6
		r.openActive,       // 7
		r.makeDurable,      // 8
	)
	if err != nil {
		return err
	}
	l := r.l
	l.mu.state, l.mu.segs = r.state, r.segs
	l.mu.end, l.mu.durable = r.end, r.end
	l.mu.journal = newJournalFile(r.journal)
	l.mu.journalSize, l.mu.journalSynced = r.journalSize, r.journalSize
	l.mu.recent.restart(l.active().base)
	return nil
}

// closeFiles closes what a failed recovery opened.
func (r *recovery) closeFiles() {
	for _, s := range r.segs {
		_ = s.release()
	}
	for _, f := range []vfs.File{r.journal, r.l.mark.file} {
		if f != nil {
			_ = f.Close()
		}
	}
}

// clearLeftOvers makes the directory if it is missing, lists it and removes
// what drops, rewrites and rebuilds left. A directory without a log is not
// durable yet.
func (r *recovery) clearLeftOvers() error {
	names, err := r.fs.List(r.dir)
	if isNotExist(err) {
		if err = makeDir(r.fs, filepath.Dir(r.dir)); err == nil {
			err = r.fs.MkdirAll(r.dir)
		}
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if !strings.HasSuffix(name, deletedSuffix) && !strings.HasSuffix(name, tmpSuffix) {
			r.names = append(r.names, name)
			continue
		}
		if err := r.fs.Remove(r.path(name)); err != nil {
			return err
		}
	}
	return nil
}

// replayWAL writes into the log's files what a write-ahead log has for them.
func (r *recovery) replayWAL() error {
	if slices.Contains(r.names, walDamageName) {
		name, pos, cause := notedWALDamage(r.fs, r.dir)
		return &CorruptionError{File: r.path(name), Pos: pos, Offset: -1, Cause: cause}
	}
	marked := markersIn(r.dir, r.names)
	r.unclean = r.unclean || len(marked) > 0
	if err := replay(r.fs, marked); err != nil {
		return fmt.Errorf("replay the write-ahead log: %w", err)
	}
	return nil
}

// makeDir makes a directory and its missing parents, durably.
func makeDir(fsys vfs.FS, dir string) error {
	var made []string // parents that gain a name, deepest first
	for d := filepath.Clean(dir); ; {
		_, err := fsys.Stat(d)
		if err == nil {
			break
		}
		parent := filepath.Dir(d)
		if !isNotExist(err) || parent == d {
			return err
		}
		made = append(made, parent)
		d = parent
	}
	if len(made) == 0 {
		return nil
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	for _, parent := range slices.Backward(made) {
		if err := fsys.SyncDir(parent); err != nil {
			return err
		}
	}
	return nil
}

func (r *recovery) readMark() error {
	f, err := openMark(r.fs, r.dir)
	if err != nil {
		return err
	}
	r.l.mark.file = f
	m, ok, problems, err := readMark(f)
	if err != nil {
		return err
	}
	if !ok {
		r.unclean = true
		if slices.Contains(r.names, journalName) { // else it is new
			r.l.cfg.Logger.Info("no usable durable mark: the last segment is read as a whole", "dir", r.dir, "cause", problems[0])
		}
	}
	r.mark, r.marked = m, ok
	r.l.mark.last = m
	return nil
}

// readJournal replays the journal and cuts its torn tail, or creates it.
func (r *recovery) readJournal() error {
	if !slices.Contains(r.names, journalName) {
		if err := r.create(); err != nil {
			return err
		}
	}
	f, err := r.fs.OpenReadWrite(r.path(journalName))
	if err != nil {
		return err
	}
	r.journal = f
	state, size, damage, err := replayJournal(f)
	if err != nil {
		return corruptIf(err, f.Name(), 0, -1)
	}
	r.state = state
	r.journalKnown, r.journalSize = state.header.bytes, size
	if r.created {
		return nil
	}
	if r.marked {
		switch {
		case r.mark.generation == state.header.generation:
			r.journalKnown = max(r.journalKnown, r.mark.journalBytes)
		case r.mark.generation > state.header.generation:
			return r.damaged(journalName, "generation %d, the mark knows of %d", state.header.generation, r.mark.generation)
		}
	}
	have, err := f.Size()
	if err != nil {
		return err
	}
	if size < r.journalKnown {
		if damage == nil {
			damage = fmt.Errorf("the journal ends here, %d bytes were synced", r.journalKnown)
		}
		return &CorruptionError{File: f.Name(), Pos: size, Offset: -1, Cause: damage}
	}
	if have != size {
		r.l.cfg.Logger.Info("torn tail of the journal is cut", "file", f.Name(), "position", size, "bytes", have-size, "cause", damage)
		if err := f.Truncate(size); err != nil {
			return err
		}
	} else if size == r.journalKnown && r.marked && r.mark.generation == state.header.generation {
		return nil
	}
	// What the journal says is acted on from here: it is made durable first.
	r.unclean = true
	if err := r.rewrite(f, r.journalKnown, size); err != nil {
		return err
	}
	return f.Sync()
}

// replayJournal reads a journal up to the first record that is not good. size is the length up to
// there. damage says what is there, or is nil if the file ends. A wrong header is a violation.
// Records that contradict each other are a *CorruptionError.
func replayJournal(f vfs.File) (state *journalState, size int64, damage, err error) {
	jr := journalReader{file: f}
	h, err := jr.open()
	if err != nil {
		return nil, 0, nil, err
	}
	state = newJournalState(h)
	for {
		pos := jr.pos
		rec, err := jr.next()
		if errors.Is(err, io.EOF) {
			return state, pos, nil, nil
		}
		if cause := violationOf(err); cause != nil {
			return state, pos, cause, nil
		}
		if err != nil {
			return nil, 0, nil, err
		}
		if err := state.apply(&rec, pos); err != nil {
			return nil, 0, nil, corruptIf(err, f.Name(), pos, rec.offset)
		}
	}
}

// create makes the files of a new log. The journal comes last: without it there
// is no log.
func (r *recovery) create() error {
	if r.marked {
		return r.damaged(journalName, "missing")
	}
	for _, name := range r.names {
		if _, ok := parseName(name, logSuffix); !ok {
			continue
		}
		if info, err := r.fs.Stat(r.path(name)); err != nil {
			return err
		} else if info.Size() > 0 {
			return r.damaged(journalName, "missing")
		}
	}
	first := r.l.cfg.First
	start := segmentStart{base: first.Offset, firstIndex: first.Index, termBefore: first.TermBefore}
	if err := r.removeSegmentFiles(func(segmentStart) bool { return true }); err != nil {
		return err
	}
	seg, err := createSegment(r.fs, r.dir, start, r.l.cfg.Now())
	if err != nil {
		return err
	}
	seg.jitter = rand.Float64()
	r.segs = []*segment{seg}
	var records []byte
	for _, e := range r.l.cfg.Founding {
		rec := journalRecord{typ: recordEntry, kind: e.Kind, index: e.Index, term: e.Term, offset: start.base, data: e.Data}
		records = rec.append(records)
	}
	h := journalHeader{generation: 1, first: start, bytes: journalHeaderBytes + int64(len(records))}
	f, err := r.fs.Create(r.path(journalName + tmpSuffix))
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(append(h.append(nil), records...), 0); err == nil {
		err = cmp.Or(f.Sync(), r.fs.SyncDir(r.dir), r.fs.SyncDir(filepath.Dir(r.dir)))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := r.fs.Rename(f.Name(), r.path(journalName)); err != nil {
		return err
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	r.names = []string{segmentName(start.base, logSuffix), journalName, markName}
	r.created = true
	return nil
}

// removeSegmentFiles removes the files of the segments that which picks by base
// offset and generation, the newest first, and forgets their names.
func (r *recovery) removeSegmentFiles(which func(file segmentStart) bool) error {
	var kept []string
	for _, name := range slices.Backward(r.names) {
		file, ok := parseName(name, logSuffix)
		if !ok {
			file, ok = parseName(name, indexSuffix)
		}
		if !ok || !which(file) {
			kept = append(kept, name)
			continue
		}
		r.unclean = true
		if err := r.fs.Remove(r.path(name)); err != nil && !isNotExist(err) {
			return err
		}
	}
	slices.Reverse(kept)
	r.names = kept
	return nil
}

// finishTruncation does again what a truncation does behind its begin record.
func (r *recovery) finishTruncation() error {
	begun := r.state.begun
	if begun == nil {
		return nil
	}
	r.unclean = true
	last := r.state.segs[len(r.state.segs)-1]
	if err := r.removeSegmentFiles(func(file segmentStart) bool { return file.base > last.base }); err != nil {
		return err
	}
	pos, err := r.cutSegment(last, begun.offset)
	if err != nil {
		return err
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	r.l.cfg.Logger.Info("truncation is finished", "dir", r.dir, "entry", begun.index, "offset", begun.offset, "position", pos)
	done := *begun
	done.typ = recordTruncateDone
	r.state.begun = nil
	return r.record(&done)
}

// record appends to the journal, durably.
func (r *recovery) record(rec *journalRecord) error {
	if _, err := r.journal.WriteAt(rec.append(nil), r.journalSize); err != nil {
		return err
	}
	if err := r.journal.Sync(); err != nil {
		return err
	}
	r.journalSize += rec.bytes()
	return nil
}

// cutSegment cuts the segment at offset, durably, and removes its index, which
// is then built anew.
func (r *recovery) cutSegment(start segmentStart, offset int64) (int64, error) {
	path := r.path(start.name(logSuffix))
	f, err := r.fs.OpenReadWrite(path)
	if err != nil {
		return 0, r.missing(err, path)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	var buf [headerWindow]byte
	br := newBatchReader(f, 0, size, buf[:])
	at := start.base
	for at < offset {
		h, err := br.header()
		if errors.Is(err, io.EOF) {
			err = violation("segment ends at offset %d, a truncation to offset %d was begun", at, offset)
		}
		if err == nil && (h.BaseOffset != at || h.NextOffset() > offset) {
			err = violation("batch at offset %d to %d, expected offset %d and a boundary at %d", h.BaseOffset, h.LastOffset(), at, offset)
		}
		if err != nil {
			return 0, corruptIf(err, path, br.pos, at)
		}
		at = h.NextOffset()
		br.skip(&h)
	}
	if err := f.Truncate(br.pos); err != nil {
		return 0, err
	}
	if err := f.Sync(); err != nil {
		return 0, err
	}
	if err := r.fs.Remove(indexPath(path)); err != nil && !isNotExist(err) {
		return 0, err
	}
	return br.pos, nil
}

// missing makes damage of a file that is not there.
func (r *recovery) missing(err error, path string) error {
	if isNotExist(err) {
		return &CorruptionError{File: path, Pos: -1, Offset: -1, Cause: errors.New("missing")}
	}
	return err
}

// removeDropped removes the segments below the log's start, what compactions
// left, and files of a segment that was not begun in the journal: no batch was
// written into it.
func (r *recovery) removeDropped() error {
	for _, name := range r.names {
		file, ok := parseName(name, logSuffix)
		if !ok || r.state.knows(file) || r.state.isLeftOver(file) {
			continue
		}
		info, err := r.fs.Stat(r.path(name))
		if err != nil {
			return err
		}
		if info.Size() > 0 {
			return r.damaged(name, "segment of %d bytes that the journal does not know", info.Size())
		}
	}
	return r.removeSegmentFiles(func(file segmentStart) bool { return !r.state.knows(file) })
}

// openSegment opens the files of a segment; fresh says that its index is new.
func (r *recovery) openSegment(start segmentStart) (seg *segment, fresh bool, err error) {
	if r.created {
		return r.segs[0], true, nil
	}
	path := r.path(start.name(logSuffix))
	f, err := r.fs.OpenReadWrite(path)
	if err != nil {
		return nil, false, r.missing(err, path)
	}
	seg = &segment{segmentStart: start, path: path, file: f, created: r.l.cfg.Now(), jitter: rand.Float64(), firstTime: -1}
	seg.refs.Store(1)
	seg.idx.base = start.base
	r.segs = append(r.segs, seg)
	if seg.size, err = f.Size(); err != nil {
		return nil, false, err
	}
	info, err := r.fs.Stat(path)
	if err != nil {
		return nil, false, err
	}
	if seg.modified = info.ModTime(); start.gen > 0 {
		seg.modified = time.UnixMilli(start.modified)
	}
	f, err = r.fs.OpenReadWrite(indexPath(path))
	if isNotExist(err) {
		seg.idx.file = &lateFile{fs: r.fs, path: indexPath(path)}
		return seg, true, nil
	}
	seg.idx.file = f
	return seg, false, err
}

// rewrite writes a part of f once more. After a sync that failed earlier there may be pages that
// can be read, count as clean, and are not on disk. The next sync only writes them if they are
// written again.
func (r *recovery) rewrite(f vfs.File, from, to int64) error {
	if from >= to {
		return nil
	}
	buf := bodyBuffers.Get().(*[bodyWindow]byte)
	defer bodyBuffers.Put(buf)
	for from < to {
		b := buf[:min(to-from, bodyWindow)]
		if _, err := readFull(f, b, from); err != nil {
			return fmt.Errorf("read tail: %w", err)
		}
		if _, err := f.WriteAt(b, from); err != nil {
			return fmt.Errorf("write tail: %w", err)
		}
		from += int64(len(b))
	}
	return nil
}

// makeDurable makes durable what recovery has found, unless a clean stop did so.
func (r *recovery) makeDurable() error {
	if r.created || !r.unclean {
		return nil
	}
	seg := r.segs[len(r.segs)-1]
	from := int64(0)
	if r.marked && r.mark.at.base == seg.base {
		from = r.mark.at.pos
	}
	if err := r.rewrite(seg.file, from, r.end.pos); err != nil {
		return err
	}
	for _, f := range []vfs.File{seg.file, seg.idx.file} {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	if err := r.fs.SyncDir(r.dir); err != nil {
		return err
	}
	return r.l.mark.writeBoth(mark{at: r.end, generation: r.state.header.generation, journalBytes: r.journalSize})
}
