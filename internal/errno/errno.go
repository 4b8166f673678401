// Package errno matches errors of the operating system by their Unix names, also on Windows. There
// Go defines syscall.ENOSPC and the like, but the system never returns them.
//
// The package has no state and starts no goroutines.
package errno

import (
	"errors"
	"runtime"
	"slices"
	"syscall"
)

// onWindows has the system error codes of Windows that mean the same as an error of Unix.
var onWindows = map[syscall.Errno][]syscall.Errno{
	syscall.ENOSPC:       {39, 112},     // ERROR_HANDLE_DISK_FULL, ERROR_DISK_FULL
	syscall.EIO:          {23, 1117},    // ERROR_CRC, ERROR_IO_DEVICE
	syscall.EXDEV:        {17},          // ERROR_NOT_SAME_DEVICE
	syscall.EPIPE:        {109, 232},    // ERROR_BROKEN_PIPE, ERROR_NO_DATA
	syscall.EACCES:       {10013},       // WSAEACCES
	syscall.EADDRINUSE:   {10048},       // WSAEADDRINUSE
	syscall.ECONNRESET:   {64, 10054},   // ERROR_NETNAME_DELETED, WSAECONNRESET
	syscall.ECONNREFUSED: {1225, 10061}, // ERROR_CONNECTION_REFUSED, WSAECONNREFUSED
}

// Is is like errors.Is, and also matches what this system returns in place of target.
func Is(err error, target syscall.Errno) bool { return isOn(runtime.GOOS, err, target) }

func isOn(system string, err error, target syscall.Errno) bool {
	if err == nil {
		return false
	}
	is := func(code syscall.Errno) bool { return errors.Is(err, code) }
	return is(target) || system == "windows" && slices.ContainsFunc(onWindows[target], is)
}
