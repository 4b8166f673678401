package vfs

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/internal/stress"
)

// maxIovecs is how many buffers the kernel takes in one pwritev (IOV_MAX).
const maxIovecs = 1024

// openFile is like os.OpenFile. That also offers the file to epoll, which takes no regular files,
// and spends five system calls on the attempt. A [Cache] opens files often.
func openFile(name string, flag int, mode fs.FileMode) (*os.File, error) {
	for {
		fd, err := unix.Open(name, flag|unix.O_CLOEXEC, uint32(mode.Perm()))
		if err == nil {
			return os.NewFile(uintptr(fd), name), nil
		}
		if !errors.Is(err, unix.EINTR) {
			return nil, &os.PathError{Op: "open", Path: name, Err: err}
		}
	}
}

// Sync is fdatasync: the length and the data, not the time stamps.
func (f *osFile) Sync() error {
	stress.Sync()
	_, err := f.call("fdatasync", func(fd int) (int, error) { return 0, unix.Fdatasync(fd) })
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

// allocate makes a file longer. The new blocks belong to it from then on, whatever else is
// written to the disk.
func allocate(f File, from, to int64) error {
	own := &osFile{f.OSFile()}
	if own.f == nil {
		return errors.ErrUnsupported
	}
	_, err := own.call("fallocate", func(fd int) (int, error) { return 0, unix.Fallocate(fd, 0, from, to-from) })
	return err
}

// StartWriteBack starts to write a range of f to the disk, and does not wait for it. It makes nothing durable, but
// leaves less for the next Sync to do.
func StartWriteBack(f File, from, to int64) {
	own := osFile{Borrow(f)}
	if own.f == nil {
		return
	}
	defer Return(f)
	// Without a flag that waits, the call does not consume the file's write errors, so the next Sync reports them.
	_, _ = own.call("sync_file_range", func(fd int) (int, error) {
		return 0, unix.SyncFileRange(fd, from, to-from, unix.SYNC_FILE_RANGE_WRITE)
	})
}
