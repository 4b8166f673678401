package worker

import (
	"os"

	"golang.org/x/sys/unix"
)

// anonymousFile returns a file without a name. It is in memory, because a container may have no writable folder.
func anonymousFile() (f *os.File, closeFile func(), err error) {
	fd, err := unix.MemfdCreate("fanfold-job", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, nil, os.NewSyscallError("memfd_create", err)
	}
	f = os.NewFile(uintptr(fd), "job")
	return f, func() { _ = f.Close() }, nil // nothing is lost
}

// maxPipeBytes is the largest pipe that Linux allows an unprivileged user by default.
const maxPipeBytes = 1 << 20

// filledPipe returns a pipe that already holds all of a value, or nil if the system allows none that large.
func filledPipe(value []byte) *os.File {
	var ends [2]int
	if len(value) > maxPipeBytes || unix.Pipe2(ends[:], unix.O_CLOEXEC) != nil {
		return nil
	}
	reader := os.NewFile(uintptr(ends[0]), "job")
	writer := os.NewFile(uintptr(ends[1]), "job")
	defer writer.Close()
	_, err := unix.FcntlInt(uintptr(ends[1]), unix.F_SETPIPE_SZ, len(value))
	if err == nil {
		_, err = writer.Write(value)
	}
	if err != nil {
		_ = reader.Close() // nothing is lost
		return nil
	}
	return reader
}
