package gateway

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// ignoreNewConnections has a TCP listener drop the first packet (SYN) of new connections, and reports whether
// that has worked. Handshakes that have begun still complete. The other clients repeat their packet after about a
// second, and are refused if the listener has closed by then.
func ignoreNewConnections(ln net.Listener) bool {
	socket, ok := ln.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	// The filter of a TCP socket sees a packet from its TCP header on, and returns how many bytes to keep.
	const flagsAt, syn = 13, 0x02
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flagsAt},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: syn, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	var attachErr error
	err = raw.Control(func(fd uintptr) {
		attachErr = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program)
	})
	return err == nil && attachErr == nil
}
