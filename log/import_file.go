package log

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/protocol/record"
)

// importSyncBytes is the number of bytes after which an import syncs a segment. Unsynced data
// holds up the syncs of all others on the same disk.
const importSyncBytes = 4 << 20

// importFile is a segment that is being received.
type importFile struct {
	state    *journalState
	seg      *segment
	after    segmentStart // where the next one starts
	last     bool         // it is the log's last: not sealed
	want     int64        // bytes
	written  int64        // bytes in the file
	unsynced int64
	room     *DiskReserve

	index *indexer
	m     merge
	at    point // behind the batches that were checked

	// These describe the batch at at.pos, as far as it is there.
	head []byte // of its header
	h    record.Header
	left int // bytes of its body that are missing
	crc  uint32

	doubtful bool // what was checked may not be what belongs there
}

// openFile opens segment i, or creates it. The segment is complete if an earlier import has
// completed it. Otherwise its content is checked and kept.
func (im *Import) openFile(i int) (f *importFile, complete bool, err error) {
	start := im.state.segs[i]
	path := filepath.Join(im.dir, start.name(logSuffix))
	f = &importFile{state: im.state, after: im.after(i), last: i == len(im.files)-1, want: im.files[i].Bytes, room: im.cfg.Reserve}
	f.seg = &segment{segmentStart: start, path: path}
	f.seg.refs.Store(1)
	f.seg.idx.base = start.base
	f.at, f.m = f.seg.start(), mergeFrom(im.state, f.seg.start())
	if f.seg.file, err = openOrCreate(im.fs, path); err != nil {
		return nil, false, err
	}
	if f.seg.idx.file, err = openOrCreate(im.fs, indexPath(path)); err != nil {
		return nil, false, errors.Join(err, f.seg.file.Close())
	}
	f.index = &indexer{seg: f.seg, interval: int64(im.cfg.Limits.IndexIntervalBytes), flushAt: im.cfg.indexFlush}
	if complete, err = f.resume(); err != nil {
		return nil, false, errors.Join(err, f.seg.release())
	}
	return f, complete, nil
}

func openOrCreate(fsys vfs.FS, path string) (vfs.File, error) {
	f, err := fsys.OpenReadWrite(path)
	if isNotExist(err) {
		return fsys.Create(path)
	}
	return f, err
}

// resume takes over what is in the files.
func (f *importFile) resume() (complete bool, err error) {
	if f.seg.size, err = f.seg.file.Size(); err != nil {
		return false, err
	}
	if f.seg.size == f.want && !f.last {
		if _, complete, err := readFooter(f.seg, f.after); complete || err != nil {
			return complete, err
		}
	}
	// Synced, so that no entry of another attempt comes back.
	f.seg.idx.flushed, f.seg.idx.pending, f.seg.idx.since = 0, nil, 0
	if err := truncateFile(f.seg.idx.file, 0); err != nil {
		return false, err
	}
	if err := f.seg.idx.file.Sync(); err != nil {
		return false, err
	}
	if err := truncateFile(f.seg.file, f.want); err != nil {
		return false, err
	}
	return f.checkWritten(min(f.seg.size, f.want))
}

// checkWritten checks the n bytes that are in the file, and cuts it behind the
// batches among them that are sound. They are written once more, as recovery
// does: after a sync that failed they may read well and not be on disk.
func (f *importFile) checkWritten(n int64) (complete bool, err error) {
	buf := bodyBuffers.Get().(*[bodyWindow]byte)
	defer bodyBuffers.Put(buf)
	for f.written < n {
		b := buf[:min(n-f.written, bodyWindow)]
		if _, err := readFull(f.seg.file, b, f.written); err != nil {
			return false, fmt.Errorf("read segment: %w", err)
		}
		if _, err := f.seg.file.WriteAt(b, f.written); err != nil {
			return false, fmt.Errorf("write segment: %w", err)
		}
		f.written += int64(len(b))
		f.unsynced += int64(len(b))
		if err := f.check(b); violationOf(err) != nil {
			return false, f.takeBack()
		} else if err != nil {
			return false, err
		}
		if err := f.syncMuch(); err != nil {
			return false, err
		}
	}
	if f.written < f.want {
		return false, f.takeBack()
	}
	if err := f.finish(); violationOf(err) != nil {
		if f.want == 0 {
			return false, fmt.Errorf("segment %d is empty: %w: %w", f.seg.base, errNotExported, violationOf(err))
		}
		return false, f.takeBack()
	} else if err != nil {
		return false, err
	}
	return true, nil
}

// write takes the next bytes.
func (f *importFile) write(b []byte) (complete bool, err error) {
	if int64(len(b)) > f.want-f.written {
		return false, fmt.Errorf("segment %d: %d bytes more than it has", f.seg.base, f.written+int64(len(b))-f.want)
	}
	n, err := 0, f.room.takeFetched(int64(len(b)))
	if err == nil {
		n, err = vfs.Unreserved(f.seg.file).WriteAt(b, f.written)
	}
	if err == nil && n != len(b) {
		err = io.ErrShortWrite
	}
	if err != nil {
		return false, fmt.Errorf("write segment: %w", err)
	}
	f.written += int64(len(b))
	f.unsynced += int64(len(b))
	if err := f.check(b); err != nil {
		return false, f.damaged(err)
	}
	if f.written == f.want {
		if err := f.finish(); err != nil {
			return false, f.damaged(err)
		}
		return true, nil
	}
	return false, f.syncMuch()
}

// syncMuch syncs the segment if much was written since the last time.
func (f *importFile) syncMuch() error {
	if f.unsynced < importSyncBytes {
		return nil
	}
	if err := f.seg.file.Sync(); err != nil {
		return fmt.Errorf("sync segment: %w", err)
	}
	f.unsynced = 0
	return nil
}

// damaged removes what is not sound.
func (f *importFile) damaged(err error) error {
	cause := violationOf(err)
	if cause == nil {
		return err
	}
	pos := f.at.pos
	if err := f.takeBack(); err != nil {
		return err
	}
	return &DamagedPartError{Segment: f.seg.base, Pos: pos, Cause: cause}
}

// takeBack cuts the file after the batches that were checked. If they may be sound but not the
// ones that belong there, it empties the file.
func (f *importFile) takeBack() error {
	if f.doubtful {
		f.doubtful = false
		f.at, f.m = f.seg.start(), mergeFrom(f.state, f.seg.start())
		f.seg.idx.flushed, f.seg.idx.pending, f.seg.idx.since = 0, nil, 0
		if err := truncateFile(f.seg.idx.file, 0); err != nil {
			return err
		}
	}
	f.head, f.left = f.head[:0], 0
	f.written = f.at.pos
	return truncateFile(f.seg.file, f.written)
}

// check goes on with the batches in b. If something is wrong, the error is a violation.
func (f *importFile) check(b []byte) error {
	for len(b) > 0 {
		var n int
		if len(f.head) < record.HeaderBytes {
			n = min(record.HeaderBytes-len(f.head), len(b))
			f.head = append(f.head, b[:n]...)
			if len(f.head) == record.HeaderBytes {
				if err := f.begin(); err != nil {
					return err
				}
			}
		} else {
			n = min(f.left, len(b))
			f.crc = crc32.Update(f.crc, castagnoli, b[:n])
			f.left -= n
		}
		b = b[n:]
		if len(f.head) == record.HeaderBytes && f.left == 0 {
			if err := f.pass(); err != nil {
				return err
			}
		}
	}
	return nil
}

// begin takes the header of a batch.
func (f *importFile) begin() error {
	if err := f.m.passEntries(f.after.firstIndex - 1); err != nil {
		return err
	}
	h, err := record.ParseHeader(f.head)
	if err != nil {
		return &errViolation{err}
	}
	if err := f.m.check(&h); err != nil {
		// If offsets may be missing, the offset of the batch before may be the wrong one.
		f.doubtful = f.m.holes
		return err
	}
	if f.at.pos+int64(h.Bytes()) > f.want || h.NextOffset() > f.after.base {
		return violation("batch of %d bytes at offset %d to %d reaches beyond the segment", h.Bytes(), h.BaseOffset, h.LastOffset())
	}
	f.h, f.left = h, h.Bytes()-record.HeaderBytes
	f.crc = crc32.Checksum(f.head[crcCovered:], castagnoli)
	return nil
}

// pass takes a batch that is there as a whole.
func (f *importFile) pass() error {
	if f.crc != f.h.CRC {
		return violation("CRC of the batch is %08x, its header says %08x", f.crc, f.h.CRC)
	}
	f.at.index, f.at.offset = f.m.index, f.h.BaseOffset
	if err := f.index.batch(&f.at, &f.h); err != nil {
		return err
	}
	f.m.pass(&f.h)
	f.head = f.head[:0]
	return nil
}

// finish seals the segment, or ends the last one: its data is synced before the
// index says that it is all there.
func (f *importFile) finish() error {
	if err := f.m.passEntries(f.after.firstIndex - 1); err != nil {
		return err
	}
	if len(f.head) > 0 || !f.m.endsAt(f.after) {
		f.doubtful = true
		return violation("segment ends at offset %d, entry %d, expected offset %d, entry %d",
			f.m.offset, f.m.index, f.after.base, f.after.firstIndex-1)
	}
	if err := f.seg.file.Sync(); err != nil {
		return fmt.Errorf("sync segment: %w", err)
	}
	f.at.index, f.at.offset = f.after.firstIndex-1, f.after.base
	if !f.last {
		footer, ok := f.seg.entryAt(&f.at, f.after.firstIndex, footerEpoch)
		if !ok {
			f.doubtful = true
			return violation("segment to offset %d, entry %d is too large for an index", f.at.offset, f.at.index)
		}
		f.seg.idx.add(footer)
	}
	if err := f.index.flush(false); err != nil {
		return err
	}
	if err := f.seg.idx.file.Sync(); err != nil {
		return fmt.Errorf("sync index: %w", err)
	}
	return nil
}
