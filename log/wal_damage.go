package log

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/fanfold/fanfold/internal/vfs"
)

// walDamageName is the file in a log's directory that says that its write-ahead log is damaged.
// Nobody knows whose records were in the damaged part, so each log with a marker gets one. The log
// does not open until a replay succeeds, or until [AcceptWALLoss].
const walDamageName = "damaged-wal.json"

// walDamageNote is the content of that file.
type walDamageNote struct {
	File  string `json:"file"` // relative to the log's directory
	Pos   int64  `json:"position"`
	Cause string `json:"cause"`
}

// noteDamage keeps the log from being opened.
func (l markedLog) noteDamage(fsys vfs.FS, damage *CorruptionError) error {
	file := filepath.Base(damage.File)
	for range l.up {
		file = "../" + file
	}
	data, err := json.Marshal(walDamageNote{File: file, Pos: damage.Pos, Cause: damage.Cause.Error()})
	if err != nil {
		return err
	}
	return vfs.WriteFileAtomic(fsys, l.dir, filepath.Join(l.dir, walDamageName), data)
}

// notedWALDamage returns what noteDamage has written into dir. The file's name is relative to dir.
func notedWALDamage(fsys vfs.FS, dir string) (name string, pos int64, cause error) {
	var note walDamageNote
	data, err := vfs.ReadFile(fsys, filepath.Join(dir, walDamageName), 1<<16)
	if err == nil {
		err = json.Unmarshal(data, &note)
	}
	if err != nil {
		note = walDamageNote{File: walDamageName, Pos: -1, Cause: err.Error()}
	}
	return note.File, note.Pos, fmt.Errorf("%s; the newest records of this replica may be lost: "+
		"if it has no other replica to copy from, see `fanfold log accept-loss --help`", note.Cause)
}

// AcceptWALLoss makes the log in dir usable again after damage of its write-ahead log. It replays
// all records that can be read, and cuts the log before the first batch that is missing. It returns
// false, and changes nothing, if no replay has found such damage. Nobody may have the log open.
// After an error or a crash it can be called again.
//
// The log may then lack entries that it had called durable. So it must not vote beside replicas
// that still have them. before is called ahead of the first change, and its error prevents all.
func AcceptWALLoss(ctx context.Context, fsys vfs.FS, dir string, before func() error) (damaged bool, err error) {
	names, err := fsys.List(dir)
	if err != nil || !slices.Contains(names, walDamageName) {
		return false, err
	}
	if err := before(); err != nil {
		return true, err
	}
	// The markers go first, because no record may be replayed after the cut.
	for _, l := range markersIn(dir, names) {
		found, err := readWALDir(fsys, l.walDir(), []markedLog{l})
		if err == nil {
			err = l.replay(fsys, found.records[l.member])
		}
		if err != nil {
			return true, fmt.Errorf("replay the write-ahead log: %w", err)
		}
	}
	r := recovery{ctx: ctx, l: newLog(dir, Config{FS: fsys}), fs: fsys, dir: dir}
	defer r.closeFiles()
	// The mark may name what is lost, so recovery has to do without it.
	removeMark := func() error { return removeDurably(fsys, filepath.Join(dir, markName)) }
	if err := r.do(removeMark, r.clearLeftOvers, r.readJournal, r.finishTruncation, r.cutAtLoss); err != nil {
		return true, fmt.Errorf("cut log %s: %w", dir, err)
	}
	return true, removeDurably(fsys, filepath.Join(dir, walDamageName))
}

// cutAtLoss truncates the log behind the last batch up to which the last segment is intact. Earlier
// segments were synced when they were sealed.
func (r *recovery) cutAtLoss() error {
	seg, _, err := r.openSegment(r.state.segs[len(r.state.segs)-1])
	if err != nil {
		return err
	}
	w := activeWalk{r: r, seg: seg, floor: r.state.floor, at: seg.start()}
	if err := w.loadIndex(true); err != nil {
		return err
	}
	if err := w.batchesToEnd(); !errors.As(err, new(*CorruptionError)) {
		return err // the journal knows of nothing behind the cut, so it was like a torn tail
	}
	begin := journalRecord{typ: recordTruncateBegin, index: w.m.index + 1, term: w.m.term, offset: w.at.offset}
	if err := r.state.apply(&begin, r.journalSize); err != nil {
		return err
	}
	if err := r.record(&begin); err != nil {
		return err
	}
	return r.finishTruncation()
}

// removeDurably removes a file. A missing one is no error.
func removeDurably(fsys vfs.FS, path string) error {
	if err := fsys.Remove(path); err != nil && !isNotExist(err) {
		return err
	}
	return fsys.SyncDir(filepath.Dir(path))
}
