package log

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// replaySyncs is how many logs are replayed at once.
const replaySyncs = 16

// ReplayWAL writes the records of write-ahead logs into the logs that they belong to, durably, and
// removes the write-ahead logs. root is what SyncConfig.Dir was. below is the name of the directory
// in it that has all logs, none of which may be open. It returns how many logs had joined a
// write-ahead log. After an error the write-ahead logs stay, and it can be called again.
//
// [Open] replays what its own log needs. ReplayWAL does it for all logs with one reading, and
// prepares them for [Verify], for [Dump], and for releases that know no write-ahead log.
func ReplayWAL(ctx context.Context, fsys vfs.FS, root, below string) (logs int, err error) {
	var found walSearch
	err = found.search(ctx, fsys, root, walDepth, func(name string) bool { return name == below })
	err = errors.Join(err, replay(fsys, found.logs))
	for _, path := range found.files {
		if err == nil {
			err = cmp.Or(fsys.Remove(path), fsys.SyncDir(filepath.Dir(path)))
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
	dir string
}

// markersIn returns the markers among the names in a log's directory.
func markersIn(dir string, names []string) (logs []markedLog) {
	for _, name := range names {
		if m, ok := parseMarker(name); ok {
			logs = append(logs, markedLog{m, dir})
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
func replay(fsys vfs.FS, logs []markedLog) (err error) {
	byWAL := map[string][]markedLog{}
	for _, l := range logs {
		dir := l.dir
		for range l.up {
			dir = filepath.Join(dir, "..")
		}
		byWAL[dir] = append(byWAL[dir], l)
	}
	for dir, logs := range byWAL {
		records, failure := readRecordsOf(fsys, dir, logs)
		if failure == nil {
			failure = errors.Join(wait.Each(logs, replaySyncs, func(l markedLog) error { return l.replay(fsys, records[l.member]) })...)
		}
		err = errors.Join(err, failure)
	}
	return err
}

// readRecordsOf returns the records that the write-ahead log in dir has for logs, by member. The
// write-ahead log may be in use, because it changes no file that one of these logs needs.
func readRecordsOf(fsys vfs.FS, dir string, logs []markedLog) (map[uint64][]walRecord, error) {
	records := map[uint64][]walRecord{}
	for _, l := range logs {
		records[l.member] = nil
	}
	names, err := fsys.List(dir)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !IsWALName(name) }) {
		f, err := fsys.Open(filepath.Join(dir, name))
		if isNotExist(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		size, err := f.Size()
		if err == nil {
			err = readWAL(f, size, func(r walRecord) {
				if list, wanted := records[r.member]; wanted {
					r.data = bytes.Clone(r.data)
					records[r.member] = append(list, r)
				}
			})
		}
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, fmt.Errorf("read %s: %w", f.Name(), err)
		}
	}
	return records, nil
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
	if err := fsys.Remove(filepath.Join(l.dir, l.name())); err != nil {
		return err
	}
	return fsys.SyncDir(l.dir)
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
