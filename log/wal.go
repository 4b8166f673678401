package log

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// checkpointAfter is how long at most records stay in a write-ahead log that does not fill up. One
	// that gets no record for so long removes its files.
	checkpointAfter = 10 * time.Second

	// checkpointSyncs is how many logs a checkpoint syncs at once.
	checkpointSyncs = 4

	// walPause is how long a write-ahead log is not used after it could not be written.
	walPause = time.Second

	// A checkpoint syncs every log that has records in a file. So that each of these syncs is worth its cost, a file
	// may grow to walBytesPerLog for each such log, up to mostWALBytes (SyncConfig.WALGrows).
	walBytesPerLog = 1 << 20
	mostWALBytes   = 256 << 20
	// walShareOfSpare is how many times larger than a grown file the spare space of its disk must be.
	walShareOfSpare = 32

	// keptRoundBytes limits the two buffers of rounds that are used again. Hundreds of busy logs fill megabytes in each round.
	keptRoundBytes = 8 << 20
)

// nextCheckpoint returns the time until the next checkpoint. A checkpoint slows the disk's other syncs, and all replicas
// get their first write at the same moment. Without the random part, they would all be slow together.
func nextCheckpoint() time.Duration { return checkpointAfter - rand.N(checkpointAfter/10) }

// zeros is what a file grows by at most. A sync that only overwrites does not have to store a new
// length and new blocks, which can take longer than the data. More at once would delay the round
// that writes them.
var zeros [64 << 10]byte

// errWALFull says that the current file is full, and the checkpoint of the one before still runs.
var errWALFull = errors.New("the write-ahead log is full")

// wal is the write-ahead log of the logs below one directory, on one disk. The package comment
// says how it works.
//
// Lock order: writing, mu.
type wal struct {
	s       *SyncScheduler
	dir     string
	reserve *DiskReserve
	logger  *slog.Logger

	// run is a random number in the witnesses and markers of this process. A damaged file may stay
	// for long, and must not count against the members of other runs.
	run uint64

	// writing is held while a round is written, and while the current file changes.
	writing     lock.Mutex
	current     *walFile    // nil: the next round takes another
	timer       *time.Timer // calls tick; nil: there are no files
	checkpoints sync.WaitGroup

	mu struct {
		sync.Mutex
		next     *walRound // gathers records while the round before it is written
		buffers  [][]byte  // of earlier rounds
		full     []*walFile
		free     *walFile
		checking bool // a checkpoint runs
		paused   time.Time
		closed   bool

		gathering gathering
	}
}

// walFile is one file of a write-ahead log. It is current, then full, and after a checkpoint free.
type walFile struct {
	vfs.File
	salt      uint64
	pos, size int64
	most      int64 // the size to which it may grow for many logs
	broken    bool  // a write or sync has failed, so it is not used again

	// needed has the members with records here that may not be durable in their own files. It
	// belongs to the writer, and to the checkpoint once the file is full.
	needed map[*walMember]struct{}
}

// walRound is the records that share a sync.
type walRound struct {
	buf     []byte
	members []*walMember
	done    chan struct{}
	err     error
}

// commit reports whether it has made a record durable. If not, the caller syncs its own file. The
// first caller of a round writes it, once the round before it is done and announced writes have arrived.
func (w *wal) commit(m *walMember, rec *walRecord) bool {
	w.mu.Lock()
	if w.mu.closed || !w.mu.paused.IsZero() && w.s.cfg.Now().Sub(w.mu.paused).Abs() < walPause {
		w.mu.Unlock()
		return false
	}
	r, leads := w.mu.next, w.mu.next == nil
	if leads {
		r = &walRound{done: make(chan struct{})}
		if n := len(w.mu.buffers); n > 0 {
			r.buf, w.mu.buffers = w.mu.buffers[n-1], w.mu.buffers[:n-1]
		}
		r.buf = append(r.buf[:0], zeros[:walBlockBytes]...)
		w.mu.next = r
	}
	r.buf, r.members = rec.append(r.buf), append(r.members, m)
	w.mu.gathering.arrived(m)
	w.mu.Unlock()
	if leads {
		w.lead(r)
	}
	<-r.done
	return r.err == nil
}

func (w *wal) lead(r *walRound) {
	w.writing.Lock()
	defer w.writing.Unlock()
	defer close(r.done)
	w.mu.Lock()
	w.gather()
	w.mu.next = nil
	closed := w.mu.closed
	w.mu.Unlock()
	if closed {
		r.err = ErrClosed
		return
	}
	began := time.Now()
	r.err = w.write(r)
	failed := r.err != nil && r.err != errWALFull //nolint:errorlint // returned bare
	w.mu.Lock()
	w.mu.gathering.roundEnded(r, time.Since(began))
	first := failed && w.mu.paused.IsZero()
	if w.mu.paused = (time.Time{}); failed {
		w.mu.paused = w.s.cfg.Now()
	}
	if cap(r.buf) <= keptRoundBytes {
		w.mu.buffers = append(w.mu.buffers, r.buf)
	}
	w.mu.Unlock()
	if first {
		w.logger.Warn("the write-ahead log cannot be written; until it can, each log syncs its own files, which is slower", "dir", w.dir, "error", r.err)
	}
}

// write makes a round durable. The caller holds writing.
func (w *wal) write(r *walRound) error {
	if f := w.current; f != nil && f.pos+int64(len(r.buf)) > w.fullAt(f) {
		if w.retireForCheckpoint() {
			// The round takes the free file first. A quick checkpoint would replace it, and so remove it.
			defer w.startCheckpoint()
		} else if mayOverrun := f.most > w.s.cfg.WALBytes; !mayOverrun || f.pos+int64(len(r.buf)) > 2*w.fullAt(f) {
			return errWALFull
		}
	}
	if w.current == nil {
		if err := w.nextFile(); err != nil {
			return err
		}
	}
	f, b := w.current, r.buf
	sealWALBlock(b, f.salt)
	err := w.grow(f, f.pos+int64(len(b)))
	if err == nil {
		err = writeFull(f, b, f.pos)
	}
	if err == nil {
		err = w.s.observed(f, len(r.members))
	}
	if err != nil {
		// A reader would take this block for damage if another followed it.
		f.broken = true
		w.retire()
		return err
	}
	f.pos += int64(len(b))
	for _, m := range r.members {
		f.needed[m] = struct{}{}
	}
	return nil
}

// fullAt returns the size at which the other file takes over. While that file's checkpoint still runs, a file that may
// grow is overrun up to twice that size, because otherwise every log would sync its own file, and delay the checkpoint further.
func (w *wal) fullAt(f *walFile) int64 {
	return max(w.s.cfg.WALBytes, min(int64(len(f.needed))*walBytesPerLog, f.most))
}

// mostBytes returns walFile.most for a file that is used from now on.
func (w *wal) mostBytes() int64 {
	if !w.s.cfg.WALGrows {
		return w.s.cfg.WALBytes
	}
	return max(w.s.cfg.WALBytes, min(mostWALBytes, w.reserve.Spare()/walShareOfSpare))
}

// grow writes zeros behind end, if the file ends before it.
func (w *wal) grow(f *walFile, end int64) error {
	if end <= f.size {
		return nil
	}
	to := walLength(max(end, min(end+min(end, int64(len(zeros))-walLengthStep), f.most)))
	if err := w.reserve.takeFetched(to - f.size); err != nil {
		return err
	}
	// The length is set in one step, because a write that is interrupted could leave any length.
	if err := f.Truncate(to); err != nil {
		return err
	}
	f.size = to
	return writeFull(f, zeros[:to-end], end)
}

func writeFull(f vfs.File, b []byte, pos int64) error {
	n, err := f.WriteAt(b, pos)
	if err == nil && n < len(b) {
		return io.ErrShortWrite
	}
	return err
}

// nextFile makes the free file the current one, or a new file. The caller holds writing.
func (w *wal) nextFile() error {
	w.mu.Lock()
	f := w.mu.free
	w.mu.free = nil
	w.mu.Unlock()
	most := w.mostBytes()
	if f != nil && (!w.exists(f) || most < f.most && f.size > 2*most) { // a grown file returns its space if the disk fills up
		w.remove(f)
		f = nil
	}
	if f == nil {
		var err error
		if f, err = w.create(); err != nil {
			return err
		}
	}
	f.most = most
	w.current = f
	if w.timer == nil && !w.s.cfg.inline {
		w.timer = time.AfterFunc(nextCheckpoint(), w.tick)
	}
	return nil
}

// create makes a file and then its witness, durably.
func (w *wal) create() (*walFile, error) {
	if err := w.reserve.takeFetched(int64(len(zeros))); err != nil {
		return nil, err
	}
	made, err := w.s.cfg.FS.Create(filepath.Join(w.dir, fmt.Sprintf("%s%016x", walPrefix, rand.Uint64())))
	if err != nil {
		return nil, err
	}
	f := &walFile{File: vfs.Unreserved(made), size: walHeaderBytes, needed: map[*walMember]struct{}{}}
	if err = f.reset(); err == nil {
		err = w.s.cfg.FS.SyncDir(w.dir)
	}
	if err == nil {
		err = createDurably(w.s.cfg.FS, w.witnessOf(f), nil)
	}
	if err != nil {
		w.remove(f)
		return nil, err
	}
	return f, nil
}

// createDurably makes a new file. After an error it may exist.
func createDurably(fsys vfs.FS, path string, data []byte) error {
	f, err := fsys.Create(path)
	if err != nil {
		return err
	}
	if err := errors.Join(writeFull(f, data, 0), f.Sync(), f.Close()); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(path))
}

func (w *wal) witnessOf(f *walFile) string {
	return filepath.Join(w.dir, walWitness{filepath.Base(f.Name()), w.run}.name())
}

// reset empties the file by giving it a new salt. That is synced before a block is written: under
// the old header, a new block in front of old ones would look like damage.
func (f *walFile) reset() error {
	f.salt, f.pos = rand.Uint64(), walHeaderBytes
	var header [walHeaderBytes]byte
	putWALHeader(header[:], f.salt)
	if err := writeFull(f, header[:], 0); err != nil {
		return err
	}
	return f.Sync()
}

// forgetRemoved ends the use of the current file if its name is gone. That happens if its directory was
// emptied while no log was in it. A log calls it before it joins.
func (w *wal) forgetRemoved() {
	w.writing.Lock()
	defer w.writing.Unlock()
	if w.current != nil && !w.exists(w.current) {
		w.retire()
	}
}

func (w *wal) exists(f *walFile) bool {
	_, err := w.s.cfg.FS.Stat(f.Name())
	return err == nil
}

// remove removes a file that no log needs. If it stays, it only takes space until ReplayWAL.
func (w *wal) remove(f *walFile) {
	err := errors.Join(f.Close(), removeDurably(w.s.cfg.FS, w.witnessOf(f)))
	if err == nil {
		err = w.s.cfg.FS.Remove(f.Name())
	}
	if err != nil && !isNotExist(err) {
		w.logger.Warn("a file of the write-ahead log that is no longer needed could not be removed", "file", f.Name(), "error", err)
	}
}

// retire ends the use of the current file. The caller holds writing.
func (w *wal) retire() {
	if w.current == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.full, w.current = append(w.mu.full, w.current), nil
}

// retireForCheckpoint retires the current file. It returns false, and does nothing, if a checkpoint
// still runs. The caller holds writing, and after true it calls startCheckpoint.
func (w *wal) retireForCheckpoint() bool {
	w.mu.Lock()
	runs := w.mu.checking
	w.mu.checking = true
	w.mu.Unlock()
	if !runs {
		w.retire()
	}
	return !runs
}

func (w *wal) startCheckpoint() {
	if w.s.cfg.inline {
		w.checkpoint()
	} else {
		w.checkpoints.Go(w.checkpoint)
	}
}

// checkpoint syncs the files of the logs that have records in the full files. A full file that no
// log needs any more becomes free. The others stay as they are, and the next checkpoint looks again.
func (w *wal) checkpoint() {
	w.mu.Lock()
	full := w.mu.full
	w.mu.full = nil
	w.mu.Unlock()
	full = slices.DeleteFunc(full, func(f *walFile) bool {
		members := slices.Collect(maps.Keys(f.needed))
		for i, err := range wait.Each(members, checkpointSyncs, (*walMember).checkpoint) {
			if err == nil {
				delete(f.needed, members[i])
			}
		}
		if len(f.needed) > 0 {
			return false
		}
		w.release(f)
		return true
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.full, w.mu.checking = append(full, w.mu.full...), false
}

// release makes f the free file, or removes it.
func (w *wal) release(f *walFile) {
	if _, err := w.s.cfg.FS.Stat(w.witnessOf(f)); err != nil && !w.exists(f) {
		// Its directory was removed, or its disk was unmounted. In the second case the markers only
		// seem to be gone, and the file must stay as it is.
		_ = f.Close()
		return
	}
	if !f.broken && w.exists(f) && f.reset() == nil {
		w.mu.Lock()
		f, w.mu.free = w.mu.free, f
		w.mu.Unlock()
	}
	if f != nil {
		w.remove(f)
	}
}

// tick starts a checkpoint, or removes the last file if nothing was written since the last one.
func (w *wal) tick() {
	w.writing.Lock()
	defer w.writing.Unlock()
	w.mu.Lock()
	closed, idle := w.mu.closed, w.current == nil && len(w.mu.full) == 0 && !w.mu.checking
	w.mu.Unlock()
	switch {
	case closed:
	case idle:
		w.removeFree()
		w.timer = nil
	default:
		if w.retireForCheckpoint() {
			w.startCheckpoint()
		}
		w.timer.Reset(nextCheckpoint())
	}
}

// removeFree removes the free file. The caller holds writing, and no checkpoint runs.
func (w *wal) removeFree() {
	w.mu.Lock()
	f := w.mu.free
	w.mu.free, w.mu.buffers = nil, nil
	w.mu.Unlock()
	if f != nil {
		w.remove(f)
	}
}

// close makes a last checkpoint. It returns an error if files have to stay.
func (w *wal) close() (err error) {
	w.writing.Lock()
	defer w.writing.Unlock()
	w.mu.Lock()
	w.mu.closed = true
	w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
	}
	w.checkpoints.Wait()
	w.retire()
	w.checkpoint()
	w.removeFree()
	if err = w.s.cfg.FS.SyncDir(w.dir); isNotExist(err) { // earlier releases must not meet a removed file
		err = nil
	}
	for _, f := range w.mu.full { // nobody else changes it any more
		err = errors.Join(err, fmt.Errorf("%s has records of %d logs that were not closed cleanly", f.Name(), len(f.needed)), f.Close())
	}
	return err
}
