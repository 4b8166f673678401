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
