package vfs

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// maxIovecs is how many buffers the kernel takes in one pwritev (IOV_MAX).
const maxIovecs = 1024

// Sync is fdatasync: the length and the data, not the time stamps.
func (f *osFile) Sync() error {
	_, err := f.call("fdatasync", func(fd int) (int, error) { return 0, unix.Fdatasync(fd) })
	return err
}

// LostWrites waits for pages that are being written. After a syncfs there are none. It
// reports what fdatasync would report (errseq in Linux's mm/filemap.c).
func (f *osFile) LostWrites() error {
	_, err := f.call("sync_file_range", func(fd int) (int, error) {
		return 0, unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	})
	return err
}

// call makes a system call on f's descriptor, and repeats it if it was interrupted. The
// descriptor stays open meanwhile. If it were closed during the call, its number could
// already belong to another file.
func (f *osFile) call(name string, do func(fd int) (int, error)) (n int, err error) {
	conn, err := f.f.SyscallConn()
	if err == nil {
		var callErr error
		err = conn.Control(func(fd uintptr) {
			for {
				if n, callErr = do(int(fd)); callErr != unix.EINTR {
					return
				}
			}
		})
		if err == nil && callErr == nil {
			return n, nil
		}
		if err == nil {
			return max(n, 0), &os.PathError{Op: name, Path: f.f.Name(), Err: callErr}
		}
	}
	return 0, &os.PathError{Op: name, Path: f.f.Name(), Err: fs.ErrClosed}
}

// WritevAt is pwritev, repeated until all is written.
func (f *osFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	if len(bufs) == 1 {
		return f.f.WriteAt(bufs[0], off)
	}
	var total int
	for len(bufs) > 0 {
		chunk := bufs[:min(len(bufs), maxIovecs)]
		want := 0
		for _, b := range chunk {
			want += len(b)
		}
		n, err := f.call("pwritev", func(fd int) (int, error) {
			return unix.Pwritev(fd, chunk, off+int64(total))
		})
		total += n
		if err != nil {
			return total, err
		}
		if n < want {
			m, err := f.writeRest(chunk, n, off+int64(total-n))
			total += m
			if err != nil {
				return total, err
			}
		}
		bufs = bufs[len(chunk):]
	}
	return total, nil
}

// writeRest writes the rest of chunk after a short pwritev, which has written its first
// done bytes. WriteAt returns an error if it cannot write everything.
func (f *osFile) writeRest(chunk [][]byte, done int, off int64) (int, error) {
	var pos, total int
	for _, b := range chunk {
		if start := max(done-pos, 0); start < len(b) {
			n, err := f.f.WriteAt(b[start:], off+int64(pos+start))
			total += n
			if err != nil {
				return total, err
			}
		}
		pos += len(b)
	}
	return total, nil
}

// SyncFS calls syncfs, if its result can be trusted.
func (osFS) SyncFS(dir string) error {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0) // an os.File would cost as much again
	if err != nil {
		return &os.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(fd)
	var st unix.Statfs_t
	if err = unix.Syncfs(fd); err == nil {
		err = unix.Fstatfs(fd, &st)
	}
	if err == nil {
		err = syncedWhole(uint32(st.Type), int64(st.Flags), func() error { return unix.Fremovexattr(fd, noAttribute) })
	}
	if err == nil && st.Type == unix.EXT4_SUPER_MAGIC {
		err = flushWithoutJournal(fd, st.Fsid)
	}
	if err != nil {
		return &os.PathError{Op: "syncfs", Path: dir, Err: err}
	}
	return nil
}

// noAttribute is an extended attribute that nothing has.
const noAttribute = "user.fanfold.none"

// syncedWhole returns an error if a syncfs that reported success may have written nothing.
// This happens on a file system that an error has made read-only (Linux's fs/sync.c), on
// FUSE, and perhaps on others.
//
// If ext4 has given up after an error, syncfs only reports that since Linux 6.13. From 5.15
// to 6.11, some releases do not even show the file system as read-only. But a call that
// wants to change something there first needs a place in the journal, and gets the error.
// So this function calls remove, which removes an attribute that does not exist. That takes
// some 20 µs. An fdatasync would flush the disk once more.
func syncedWhole(kind uint32, flags int64, remove func() error) error {
	switch {
	case flags&unix.ST_RDONLY != 0:
		return unix.EROFS
	case kind == unix.BTRFS_SUPER_MAGIC, kind == unix.TMPFS_MAGIC:
		return nil
	case kind != unix.EXT4_SUPER_MAGIC && kind != unix.XFS_SUPER_MAGIC:
		return errors.ErrUnsupported
	}
	switch err := remove(); err {
	case nil, unix.ENODATA:
		return nil
	case unix.EPERM, unix.EACCES, unix.ENOTSUP, unix.ENOSYS:
		return errors.ErrUnsupported // the call did not reach the file system
	default:
		return err
	}
}

// allocate makes a file longer. The new blocks belong to it from then on, whatever else is
// written to the disk.
func allocate(f File, from, to int64) error {
	own, ok := f.(*osFile)
	if !ok {
		return errors.ErrUnsupported
	}
	_, err := own.call("fallocate", func(fd int) (int, error) { return 0, unix.Fallocate(fd, 0, from, to-from) })
	return err
}

// inPlace is Volume.InPlace for the file system of path.
func inPlace(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && (st.Type == unix.EXT4_SUPER_MAGIC || st.Type == unix.XFS_SUPER_MAGIC)
}
