package log

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/protocol/record"
)

// Import builds the log that another replica exported, in a directory that nobody has
// open as a log. An import that was interrupted goes on where it was: it uses what is
// there, as far as that belongs to the same log.
//
// Every batch is checked as it comes: CRC, offset, epoch. When a segment is complete, it
// is synced, and then the last entry of its index is written. That entry tells the next
// import, and recovery, that all of the segment is there. After Finish, Open takes the
// directory like one that was closed cleanly.
//
// An Import is used by one goroutine at a time.
type Import struct {
	cfg   Config
	fs    vfs.FS
	dir   string
	state *journalState
	files []SegmentFile   // parallel to state.segs
	end   point           // behind the last entry: its index, term and offset
	found map[int64]int64 // by base offset, how much an earlier import left of a segment

	next  int // number of the segment that open is of, or of the one to be opened
	open  *importFile
	at    point // end of the last segment, once it is complete
	done  int64 // bytes of complete segments
	total int64
}

// DamagedPartError says that bytes given to an Import are damaged. They changed on the
// way, or at the replica that sent them. The import goes on at the batch that they belong
// to.
type DamagedPartError struct {
	Segment int64 // base offset
	Pos     int64 // of the batch in the segment
	Cause   error
}

// Error names segment, position and cause.
func (e *DamagedPartError) Error() string {
	return fmt.Sprintf("segment %d at byte %d: %v", e.Segment, e.Pos, e.Cause)
}

// Unwrap returns the cause.
func (e *DamagedPartError) Unwrap() error { return e.Cause }

// NewImport begins an import into dir, or goes on with an earlier one. It creates dir if
// it is missing. Close gives up its files.
func NewImport(dir string, cfg Config, x Export) (*Import, error) {
	cfg = cfg.withDefaults()
	im := &Import{cfg: cfg, fs: cfg.FS, dir: dir, files: x.Segments, total: x.Bytes(), found: map[int64]int64{}}
	if err := makeDir(im.fs, dir); err != nil {
		return nil, fmt.Errorf("import log: %w", err)
	}
	var err error
	if im.cfg.Reserve, err = cfg.Reserve.On(dir); err != nil {
		return nil, fmt.Errorf("import log: %w", err)
	}
	before, err := im.stateBefore()
	if err == nil {
		err = im.readExport(x)
	}
	if err == nil {
		err = im.clear(before)
	}
	if err == nil {
		err = vfs.WriteFileAtomic(im.fs, dir, im.path(journalName), x.Journal)
	}
	if err == nil {
		err = im.advance()
	}
	if err != nil {
		im.Close()
		return nil, fmt.Errorf("import log into %s: %w", dir, err)
	}
	return im, nil
}

func (im *Import) path(name string) string { return filepath.Join(im.dir, name) }

// stateBefore returns what the journal of an earlier import says, or nil if there is no sound
// one.
func (im *Import) stateBefore() (*journalState, error) {
	f, err := im.fs.Open(im.path(journalName))
	if isNotExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	state, _, damage, err := replayJournal(f)
	var corrupt *CorruptionError
	if damage != nil || violationOf(err) != nil || errors.As(err, &corrupt) {
		return nil, nil
	}
	return state, err
}

// readExport takes the exported journal apart. It goes through a file, as a
// journal always does.
func (im *Import) readExport(x Export) error {
	name := im.path("export" + tmpSuffix)
	if err := im.fs.Remove(name); err != nil && !isNotExist(err) {
		return err
	}
	f, err := im.fs.Create(name)
	if err != nil {
		return err
	}
	defer func() {
		f.Close()
		_ = im.fs.Remove(name) // if it stays the next one is in its place
	}()
	if _, err := f.WriteAt(x.Journal, 0); err != nil {
		return err
	}
	state, size, damage, err := replayJournal(f)
	switch {
	case err != nil:
		return corruptIf(err, f.Name(), 0, -1)
	case damage != nil || size != int64(len(x.Journal)) || size != state.header.bytes || state.begun != nil:
		return fmt.Errorf("journal ends at byte %d of %d: %w", size, len(x.Journal), errors.Join(damage, errNotExported))
	}
	im.state = state
	im.end = point{index: x.Index, term: x.Term, offset: x.EndOffset}
	return im.checkFiles()
}

var errNotExported = errors.New("it is not what another replica has exported")

// checkFiles compares the list of files with the journal.
func (im *Import) checkFiles() error {
	segs := im.state.segs
	if len(segs) != len(im.files) {
		return fmt.Errorf("%d segments, the journal knows %d: %w", len(im.files), len(segs), errNotExported)
	}
	for i, f := range im.files {
		seg := segs[i]
		if f.BaseOffset != seg.base || f.Generation != seg.gen || f.Bytes < 0 || f.Bytes > maxSegmentBytes || seg.gen > 0 && f.Bytes != seg.bytes {
			return fmt.Errorf("segment %d of generation %d and %d bytes, the journal knows %d of generation %d: %w",
				f.BaseOffset, f.Generation, f.Bytes, seg.base, seg.gen, errNotExported)
		}
	}
	last := segs[len(segs)-1]
	s := im.state
	beyond := s.entryFrom(im.end.index+1) < len(s.entries) || s.termAt(im.end.index) != s.lastTerm() || s.floor > im.end.offset
	if beyond || im.end.index+1 < last.firstIndex || im.end.offset < last.base || im.end.term != s.lastTerm() {
		return fmt.Errorf("log ends with entry %d of term %d at offset %d: %w", im.end.index, im.end.term, im.end.offset, errNotExported)
	}
	return nil
}

// maxSegmentBytes is the most that a segment can have: a batch may be the only
// one of its segment, of whatever size.
const maxSegmentBytes = maxRelative + 64

// clear removes everything that does not belong to this log.
func (im *Import) clear(before *journalState) error {
	names, err := im.fs.List(im.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		file, ok := parseName(name, logSuffix)
		if !ok {
			file, ok = parseName(name, indexSuffix)
		}
		if ok && before != nil && im.continues(file, before) {
			if im.found[file.base], err = im.leftOf(file); err != nil {
				return err
			}
			continue
		}
		if !ok && name != markName {
			continue
		}
		if err := im.fs.Remove(im.path(name)); err != nil {
			return err
		}
	}
	return im.fs.SyncDir(im.dir)
}

// leftOf is how many bytes there are of a segment.
func (im *Import) leftOf(file segmentStart) (int64, error) {
	info, err := im.fs.Stat(im.path(file.name(logSuffix)))
	if isNotExist(err) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// continues reports whether a file of an earlier import belongs to a segment of this log. The
// file then has a part of the segment or all of it. Both are committed, so segments that begin
// with the same entry are the same. A segment that compaction wrote is known by its checksum.
func (im *Import) continues(file segmentStart, before *journalState) bool {
	if !before.knows(file) || !im.state.knows(file) {
		return false
	}
	was, is := before.segs[before.segmentAt(file.base)], im.state.segs[im.state.segmentAt(file.base)]
	return was == is
}

// after returns where segment i ends, which is where the next one starts.
func (im *Import) after(i int) segmentStart {
	if i+1 < len(im.state.segs) {
		return im.state.segs[i+1]
	}
	return segmentStart{base: im.end.offset, firstIndex: im.end.index + 1, termBefore: im.end.term}
}

// advance opens the next segment that lacks something.
func (im *Import) advance() error {
	for im.open == nil && im.next < len(im.files) {
		f, complete, err := im.openFile(im.next)
		if err != nil {
			return err
		}
		if !complete {
			im.open = f
			return nil
		}
		if err := im.took(f); err != nil {
			return err
		}
	}
	return nil
}

// took closes a segment that is complete.
func (im *Import) took(f *importFile) error {
	im.done += f.want
	im.next++
	im.at = f.at
	return f.seg.release()
}

// FilePart is a part of a segment's file.
type FilePart struct {
	File  SegmentFile
	Pos   int64
	Bytes int
}

// Missing returns the next parts that are missing, in the order in which they have to be
// written. Each has at most n bytes. Call it again until the import is Complete: it does
// not look ahead at what an earlier import left of later segments.
func (im *Import) Missing(n int) iter.Seq[FilePart] {
	next, pos := im.next, int64(0)
	if im.open != nil {
		pos = im.open.written
	}
	return func(yield func(FilePart) bool) {
		for begun := next; next < len(im.files); next, pos = next+1, 0 {
			if _, found := im.found[im.files[next].BaseOffset]; found && next > begun {
				return
			}
			for f := im.files[next]; pos < f.Bytes; {
				part := FilePart{File: f, Pos: pos, Bytes: int(min(int64(n), f.Bytes-pos))}
				if !yield(part) {
					return
				}
				pos += int64(part.Bytes)
			}
		}
	}
}

// Progress returns how many bytes of the segments are there, and how many there will be.
func (im *Import) Progress() (done, total int64) {
	done = im.done
	if im.open != nil {
		done += im.open.written
	}
	return done, im.total
}

// Lacks returns how many bytes the import still has to write at most. It may be more if
// an earlier import left damaged files.
func (im *Import) Lacks() int64 {
	lacks := im.total - im.done
	for i := im.next; i < len(im.files); i++ {
		f := im.files[i]
		if i == im.next && im.open != nil {
			lacks -= im.open.written
		} else {
			lacks -= min(im.found[f.BaseOffset], f.Bytes)
		}
	}
	interval := max(int64(im.cfg.Limits.IndexIntervalBytes), record.HeaderBytes)
	return lacks + lacks/interval*indexEntryBytes
}

// Complete tells whether nothing is missing.
func (im *Import) Complete() bool { return im.next == len(im.files) }

// Write takes the bytes of the next part. If they are damaged, it returns a
// *DamagedPartError, and Missing begins again with the batch that they belong to.
func (im *Import) Write(p FilePart, b []byte) error {
	if im.open == nil || im.files[im.next] != p.File || im.open.written != p.Pos || len(b) != p.Bytes {
		return fmt.Errorf("import log: %d bytes at %d of segment %d are not the next ones", len(b), p.Pos, p.File.BaseOffset)
	}
	complete, err := im.open.write(b)
	if err != nil {
		return fmt.Errorf("import log: %w", err)
	}
	if !complete {
		return nil
	}
	seg := im.open
	im.open = nil
	err = im.took(seg)
	if err == nil {
		err = im.fs.SyncDir(im.dir) // so that the next import finds it
	}
	if err == nil {
		err = im.advance()
	}
	if err != nil {
		return fmt.Errorf("import log: %w", err)
	}
	return nil
}

// Finish makes the directory a log, durably, once Complete.
func (im *Import) Finish() error {
	if !im.Complete() {
		return errors.New("import log: segments are missing")
	}
	end := im.at
	end.index, end.term = im.end.index, im.end.term
	if err := markClean(im.fs, im.dir, end, im.state.header); err != nil {
		return fmt.Errorf("import log: %w", err)
	}
	return nil
}

// markClean makes the synced files in dir a log that was closed cleanly. Its journal was written in one piece.
func markClean(fsys vfs.FS, dir string, end point, journal journalHeader) error {
	f, err := openMark(fsys, dir)
	if err != nil {
		return err
	}
	w := markWriter{file: f}
	err = w.writeBoth(mark{at: end, clean: true, generation: journal.generation, journalBytes: journal.bytes})
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	// The directory's own name too: who made it may have been killed since.
	for _, dir := range []string{dir, filepath.Dir(dir)} {
		if err == nil {
			err = fsys.SyncDir(dir)
		}
	}
	return err
}

// Close gives up the files. What is there stays for the next import.
func (im *Import) Close() {
	if im.open != nil {
		_ = im.open.seg.release() // what was not synced is checked again
		im.open = nil
	}
}
