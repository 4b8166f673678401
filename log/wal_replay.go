package log

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// replaySyncs is how many logs are replayed at once.
const replaySyncs = 16

// replayPassBytes is about how much of a write-ahead log is in memory during its replay. A larger one is read several
// times, each time for some of its logs.
const replayPassBytes = 128 << 20

// ReplayWAL writes the records of write-ahead logs into the logs that they belong to, durably, and
// removes the write-ahead logs. root is what SyncConfig.Dir was. below is the name of the directory
// in it that has all logs, none of which may be open. It returns how many logs had joined a
// write-ahead log. After an error the write-ahead logs stay, and it can be called again.
// If a file is damaged or missing, the error has a *CorruptionError, and so has [Open] of each log
// that may have had records in it.
//
// [Open] replays what its own log needs. ReplayWAL does it for all logs with one reading, and
// prepares them for [Verify], for [Dump], and for releases that know no write-ahead log.
func ReplayWAL(ctx context.Context, fsys vfs.FS, root, below string) (logs int, err error) {
	var found walSearch
	err = found.search(ctx, fsys, root, walDepth, func(name string) bool { return name == below })
	err = errors.Join(err, replay(fsys, found.logs))
	for _, path := range found.files {
		if err == nil {
			err = removeDurably(fsys, path)
		}
	}
	if err != nil {
		return len(found.logs), fmt.Errorf("replay the write-ahead log: %w", err)
	}
	return len(found.logs), nil
}

// markedLog is a log that has a marker.
type markedLog struct {
	walMarker
	dir   string
	noted bool // an earlier replay has found damage
}

func (l markedLog) walDir() string { return filepath.Join(l.dir, strings.Repeat("../", l.up)) }

// markersIn returns the markers among the names in a log's directory.
func markersIn(dir string, names []string) (logs []markedLog) {
	for _, name := range names {
		if m, ok := parseMarker(name); ok {
			logs = append(logs, markedLog{m, dir, slices.Contains(names, walDamageName)})
		}
	}
	return logs
}

// walSearch is what was found below a directory.
type walSearch struct {
	logs  []markedLog
	files []string // of write-ahead logs
}

// search looks into dir, and so many levels into the directories in it that enter picks. A link
// that leads nowhere is an error, because a log behind it may need records.
func (s *walSearch) search(ctx context.Context, fsys vfs.FS, dir string, depth int, enter func(name string) bool) error {
	names, err := fsys.List(dir)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	s.logs = append(s.logs, markersIn(dir, names)...)
	if depth == 0 {
		return nil
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if IsWALName(name) {
			s.files = append(s.files, path)
		}
		if IsWALName(name) || !enter(name) {
			continue
		}
		info, failure := fsys.Stat(path)
		if failure == nil && info.IsDir() {
			failure = s.search(ctx, fsys, path, depth-1, mayHaveLogs)
		}
		err = errors.Join(err, failure)
	}
	return err
}

// mayHaveLogs leaves out what file systems keep for themselves, such as snapshots.
func mayHaveLogs(name string) bool { return name != "lost+found" && name[0] != '.' }

// replay writes the records of logs into their files, and removes their markers. If one log
// fails, the others are still replayed.
func replay(fsys vfs.FS, logs []markedLog) error { return replayInPasses(fsys, logs, replayPassBytes) }

func replayInPasses(fsys vfs.FS, logs []markedLog, passBytes int64) (err error) {
	byWAL := map[string][]markedLog{}
	for _, l := range logs {
		byWAL[l.walDir()] = append(byWAL[l.walDir()], l)
	}
	for dir, logs := range byWAL {
		passes := 1 + int(walDirBytes(fsys, dir)/passBytes)
		for some := range slices.Chunk(logs, (len(logs)+passes-1)/passes) {
			found, failure := readWALDir(fsys, dir, some)
			if failure == nil {
				failures := wait.Each(some, replaySyncs, func(l markedLog) error { return l.replayIfIntact(fsys, found) })
				failure = errors.Join(slices.CompactFunc(failures, errors.Is)...) // many have the same damage
			}
			err = errors.Join(err, failure)
		}
	}
	return err
}

// walDirBytes returns the size of the write-ahead log in dir. It ignores errors, which reading the files reports.
func walDirBytes(fsys vfs.FS, dir string) (bytes int64) {
	names, _ := fsys.List(dir)
	for _, name := range names {
		if !isWALFile(name) {
			continue
		}
		if info, err := fsys.Stat(filepath.Join(dir, name)); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// replayIfIntact replays the log's records, unless some may be lost. Then its files stay as they are.
func (l markedLog) replayIfIntact(fsys vfs.FS, found walContent) error {
	if len(found.damage) > 0 {
		content, err := vfs.ReadFile(fsys, filepath.Join(l.dir, l.name()), 8)
		if err != nil {
			return err
		}
		run := uint64(noRun)
		if len(content) == 8 {
			run = binary.BigEndian.Uint64(content)
		}
		if damage := found.damage[run]; damage != nil {
			if err := l.noteDamage(fsys, damage); err != nil {
				return errors.Join(damage, err)
			}
			return damage
		}
	}
	if l.noted {
		// Removing the damaged file, even with its witness, repairs nothing.
		name, pos, cause := notedWALDamage(fsys, l.dir)
		if _, err := fsys.Stat(filepath.Join(l.dir, name)); err != nil {
			return &CorruptionError{File: filepath.Join(l.dir, name), Pos: pos, Offset: -1, Cause: cause}
		}
		if err := removeDurably(fsys, filepath.Join(l.dir, walDamageName)); err != nil {
			return err
		}
	}
	return l.replay(fsys, found.records[l.member])
}

// replay makes the log's records durable in its files, and then removes its marker.
func (l markedLog) replay(fsys vfs.FS, records []walRecord) error {
	bySegment := map[int64][]walRecord{}
	var segments []int64
	for _, r := range records {
		if bySegment[r.segment] == nil {
			segments = append(segments, r.segment)
		}
		bySegment[r.segment] = append(bySegment[r.segment], r)
	}
	slices.Sort(segments)
	for _, segment := range segments {
		name := journalName
		if segment != walJournal {
			name = segmentName(segment, logSuffix)
		}
		f, err := fsys.OpenReadWrite(filepath.Join(l.dir, name))
		if isNotExist(err) {
			continue // it was dropped or compacted; otherwise recovery reports it
		}
		if err == nil {
			err = errors.Join(writeRecords(f, bySegment[segment]), f.Close())
		}
		if err != nil {
			return err
		}
	}
	return removeDurably(fsys, filepath.Join(l.dir, l.name()))
}

// writeRecords writes records into their file and syncs it. It also writes bytes that are there
// already: after a failed sync the page cache may show what is not on the disk.
func writeRecords(f vfs.File, records []walRecord) error {
	slices.SortFunc(records, func(a, b walRecord) int { return cmp.Compare(a.pos, b.pos) })
	for len(records) > 0 {
		var run [][]byte
		from := records[0].pos
		for to := from; len(records) > 0 && records[0].pos == to; records = records[1:] {
			run = append(run, records[0].data)
			to += int64(len(records[0].data))
		}
		if _, err := f.WritevAt(run, from); err != nil {
			return err
		}
	}
	return f.Sync()
}
